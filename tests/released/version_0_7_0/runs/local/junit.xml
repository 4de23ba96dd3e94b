<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm local" tests="14" failures="0" errors="0" skipped="1" time="8.963">
    <properties>
      <property name="verdict" value="valid" />
      <property name="seed" value="3" />
      <property name="run" value="runs/local" />
      <property name="replay" value="raftstorm replay runs/local" />
      <property name="tested" value="Every written key was read at the end. Clients reached every node." />
      <property name="gap.undisturbed-leader" value="n1 stayed leader throughout, so no failover was tested. Faults must hit the leader for longer than its election timeout: raise --nemesis-interval and --time-limit." />
    </properties>
    <testcase classname="raftstorm.local" name="server-exits" time="0" />
    <testcase classname="raftstorm.local" name="register: linearizable" time="0.0005" />
    <testcase classname="raftstorm.local" name="register: linearizable-by-index" time="0.0033" />
    <testcase classname="raftstorm.local" name="register: read-consistency" time="0.0009" />
    <testcase classname="raftstorm.local" name="register: statistics" time="0.0001" />
    <testcase classname="raftstorm.local" name="faults" time="0.0001" />
    <testcase classname="raftstorm.local" name="election-safety" time="0.0001" />
    <testcase classname="raftstorm.local" name="leader-safety" time="0.0005" />
    <testcase classname="raftstorm.local" name="state-machine-safety" time="0.0003" />
    <testcase classname="raftstorm.local" name="node-logs" time="0.0012" />
    <testcase classname="raftstorm.local" name="disk-faults" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.local" name="unhandled-exceptions" time="0" />
    <testcase classname="raftstorm.local" name="availability" time="0.0046" />
    <testcase classname="raftstorm.local" name="member-states" time="0" />
    <system-out>Every written key was read at the end.
Clients reached every node.
Warning: n1 stayed leader throughout, so no failover was tested. Faults must hit the leader for longer than its election timeout: raise --nemesis-interval and --time-limit.</system-out>
  </testsuite>
</testsuites>
