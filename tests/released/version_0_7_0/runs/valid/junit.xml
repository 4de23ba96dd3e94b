<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm valid" tests="14" failures="0" errors="0" skipped="1" time="23.917">
    <properties>
      <property name="verdict" value="valid" />
      <property name="seed" value="3" />
      <property name="run" value="runs/valid" />
      <property name="replay" value="raftstorm replay runs/valid" />
      <property name="tested" value="Faults caused a change of leader." />
    </properties>
    <testcase classname="raftstorm.valid" name="register: linearizable" time="0.0008" />
    <testcase classname="raftstorm.valid" name="register: linearizable-by-index" time="0.0006" />
    <testcase classname="raftstorm.valid" name="register: read-consistency" time="0.001" />
    <testcase classname="raftstorm.valid" name="register: statistics" time="0.0001" />
    <testcase classname="raftstorm.valid" name="faults" time="0.0001" />
    <testcase classname="raftstorm.valid" name="election-safety" time="0.0003" />
    <testcase classname="raftstorm.valid" name="leader-safety" time="0.0015" />
    <testcase classname="raftstorm.valid" name="state-machine-safety" time="0.001" />
    <testcase classname="raftstorm.valid" name="node-logs" time="0.0047" />
    <testcase classname="raftstorm.valid" name="disk-faults" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.valid" name="unhandled-exceptions" time="0.0001" />
    <testcase classname="raftstorm.valid" name="availability" time="0.0037" />
    <testcase classname="raftstorm.valid" name="simulation" time="0" />
    <testcase classname="raftstorm.valid" name="member-states" time="0" />
    <system-out>Faults caused a change of leader.</system-out>
  </testsuite>
</testsuites>
