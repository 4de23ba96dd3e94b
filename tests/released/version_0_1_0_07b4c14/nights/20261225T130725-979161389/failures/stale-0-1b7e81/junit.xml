<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm stale-0-1b7e81" tests="13" failures="1" errors="1" skipped="0" time="5.549">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="1" />
      <property name="run" value="results/nights/20261225T130725-979161389/small/stale-0-1b7e81" />
      <property name="cause" value="not known: the nodes' traces do not tell. n3, which answered last, was cut off since 1.8 s" />
    </properties>
    <testcase classname="raftstorm.stale-0-1b7e81" name="register: linearizable" time="0.0002" />
    <testcase classname="raftstorm.stale-0-1b7e81" name="register: linearizable-by-index" time="0.0001">
      <failure type="index-behind" message="process 5 read null from r1 at 2.183 s on n3, at log index 1, after log index 2 had been reported: process 1 wrote 9 to r2 at 2.133 s">index-behind: process 5 read null from r1 at 2.183 s on n3, at log index 1, after log index 2 had been reported: process 1 wrote 9 to r2 at 2.133 s (events 2, 4)</failure>
    </testcase>
    <testcase classname="raftstorm.stale-0-1b7e81" name="register: read-consistency" time="0.0004" />
    <testcase classname="raftstorm.stale-0-1b7e81" name="register: statistics" time="0">
      <error type="unknown" message="1 write operations succeeded where at least 10 are needed; 0 cas operations succeeded where at least 3 are needed">1 write operations succeeded where at least 10 are needed; 0 cas operations succeeded where at least 3 are needed</error>
    </testcase>
    <testcase classname="raftstorm.stale-0-1b7e81" name="faults" time="0" />
    <testcase classname="raftstorm.stale-0-1b7e81" name="election-safety" time="0" />
    <testcase classname="raftstorm.stale-0-1b7e81" name="leader-safety" time="0.0004" />
    <testcase classname="raftstorm.stale-0-1b7e81" name="state-machine-safety" time="0.0002" />
    <testcase classname="raftstorm.stale-0-1b7e81" name="node-logs" time="0.0001" />
    <testcase classname="raftstorm.stale-0-1b7e81" name="unhandled-exceptions" time="0" />
    <testcase classname="raftstorm.stale-0-1b7e81" name="availability" time="0.0006" />
    <testcase classname="raftstorm.stale-0-1b7e81" name="simulation" time="0" />
    <testcase classname="raftstorm.stale-0-1b7e81" name="member-states" time="0" />
  </testsuite>
</testsuites>
