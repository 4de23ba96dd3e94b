<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm one-file" tests="9" failures="0" errors="0" skipped="3" time="6.547">
    <properties>
      <property name="verdict" value="valid" />
      <property name="seed" value="1" />
      <property name="run" value="runs/one-file" />
      <property name="replay" value="raftstorm replay runs/one-file --system one_file.py" />
      <property name="tested" value="Every acknowledged write was read back. Clients reached every node." />
      <property name="gap.undisturbed-leader" value="n1 stayed leader throughout, so no failover was tested. Faults must hit the leader for longer than its election timeout: raise --nemesis-interval and --time-limit." />
    </properties>
    <testcase classname="raftstorm.one-file" name="server-exits" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.one-file" name="custom: linearizable" time="0.0208" />
    <testcase classname="raftstorm.one-file" name="custom: coverage" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.one-file" name="custom: statistics" time="0.0003" />
    <testcase classname="raftstorm.one-file" name="faults" time="0.0001" />
    <testcase classname="raftstorm.one-file" name="node-logs" time="0.007">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.one-file" name="unhandled-exceptions" time="0.0001" />
    <testcase classname="raftstorm.one-file" name="availability" time="0.0091" />
    <testcase classname="raftstorm.one-file" name="within-bounds" time="0.0015" />
    <system-out>Every acknowledged write was read back.
Clients reached every node.
Warning: n1 stayed leader throughout, so no failover was tested. Faults must hit the leader for longer than its election timeout: raise --nemesis-interval and --time-limit.</system-out>
  </testsuite>
</testsuites>
