<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm stale-0-2498d6" tests="13" failures="1" errors="1" skipped="0" time="5.549">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="1" />
      <property name="run" value="results/nights/20261225T130730-378736970/small/stale-0-2498d6" />
      <property name="cause" value="not known: the nodes' traces do not tell. n3, which answered last, was cut off since 1.8 s" />
    </properties>
    <testcase classname="raftstorm.stale-0-2498d6" name="register: linearizable" time="0.0002" />
    <testcase classname="raftstorm.stale-0-2498d6" name="register: linearizable-by-index" time="0.0001">
      <failure type="index-behind" message="process 5 read null from r1 at 2.183 s on n3, at log index 1, after log index 2 had been reported: process 1 wrote 9 to r2 at 2.133 s">index-behind: process 5 read null from r1 at 2.183 s on n3, at log index 1, after log index 2 had been reported: process 1 wrote 9 to r2 at 2.133 s (events 2, 4)</failure>
    </testcase>
    <testcase classname="raftstorm.stale-0-2498d6" name="register: read-consistency" time="0.0004" />
    <testcase classname="raftstorm.stale-0-2498d6" name="register: statistics" time="0.0001">
      <error type="unknown" message="1 write operations succeeded where at least 10 are needed; 0 cas operations succeeded where at least 3 are needed">1 write operations succeeded where at least 10 are needed; 0 cas operations succeeded where at least 3 are needed</error>
    </testcase>
    <testcase classname="raftstorm.stale-0-2498d6" name="faults" time="0" />
    <testcase classname="raftstorm.stale-0-2498d6" name="election-safety" time="0" />
    <testcase classname="raftstorm.stale-0-2498d6" name="leader-safety" time="0.0004" />
    <testcase classname="raftstorm.stale-0-2498d6" name="state-machine-safety" time="0.0002" />
    <testcase classname="raftstorm.stale-0-2498d6" name="node-logs" time="0.0001" />
    <testcase classname="raftstorm.stale-0-2498d6" name="unhandled-exceptions" time="0" />
    <testcase classname="raftstorm.stale-0-2498d6" name="availability" time="0.0007" />
    <testcase classname="raftstorm.stale-0-2498d6" name="simulation" time="0" />
    <testcase classname="raftstorm.stale-0-2498d6" name="member-states" time="0" />
  </testsuite>
</testsuites>
