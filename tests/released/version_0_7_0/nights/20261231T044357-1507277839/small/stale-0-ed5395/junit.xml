<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm stale-0-ed5395" tests="14" failures="1" errors="1" skipped="1" time="5.068">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="1" />
      <property name="run" value="nights/20261231T044357-1507277839/small/stale-0-ed5395" />
      <property name="replay" value="raftstorm replay nights/20261231T044357-1507277839/small/stale-0-ed5395" />
      <property name="cause" value="n1 served the read at 1.1 s, while it was cut off from the majority (since 0.6 s), and missed write 10 of r3 on n2 at 1.1 s" />
      <property name="tested" value="Faults caused a change of leader." />
    </properties>
    <testcase classname="raftstorm.stale-0-ed5395" name="register: linearizable" time="0.0002" />
    <testcase classname="raftstorm.stale-0-ed5395" name="register: linearizable-by-index" time="0.0002">
      <failure type="index-behind" message="process 3 read null from r2 at 1.122 s on n1, at log index 1, after log index 3 had been reported: process 1 wrote 10 to r3 at 1.115 s">Cause: n1 served the read at 1.1 s, while it was cut off from the majority (since 0.6 s), and missed write 10 of r3 on n2 at 1.1 s
index-behind: process 3 read null from r2 at 1.122 s on n1, at log index 1, after log index 3 had been reported: process 1 wrote 10 to r3 at 1.115 s (events 2, 4)</failure>
    </testcase>
    <testcase classname="raftstorm.stale-0-ed5395" name="register: read-consistency" time="0.0004" />
    <testcase classname="raftstorm.stale-0-ed5395" name="register: statistics" time="0">
      <error type="unknown" message="too few successful write operations (1 of the 10 needed); too few successful cas operations (0 of the 3 needed)">too few successful write operations (1 of the 10 needed); too few successful cas operations (0 of the 3 needed)</error>
    </testcase>
    <testcase classname="raftstorm.stale-0-ed5395" name="faults" time="0.0001" />
    <testcase classname="raftstorm.stale-0-ed5395" name="election-safety" time="0.0001" />
    <testcase classname="raftstorm.stale-0-ed5395" name="leader-safety" time="0.0003" />
    <testcase classname="raftstorm.stale-0-ed5395" name="state-machine-safety" time="0.0002" />
    <testcase classname="raftstorm.stale-0-ed5395" name="node-logs" time="0.0001" />
    <testcase classname="raftstorm.stale-0-ed5395" name="disk-faults" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.stale-0-ed5395" name="unhandled-exceptions" time="0" />
    <testcase classname="raftstorm.stale-0-ed5395" name="availability" time="0.0018" />
    <testcase classname="raftstorm.stale-0-ed5395" name="simulation" time="0" />
    <testcase classname="raftstorm.stale-0-ed5395" name="member-states" time="0" />
    <system-out>Faults caused a change of leader.</system-out>
  </testsuite>
</testsuites>
