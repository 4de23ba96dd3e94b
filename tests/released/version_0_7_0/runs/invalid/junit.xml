<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm invalid" tests="13" failures="1" errors="2" skipped="1" time="2.465">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="2" />
      <property name="run" value="runs/invalid" />
      <property name="replay" value="raftstorm replay runs/invalid" />
      <property name="cause" value="at 2.400 s: n3 starts again in term 1 with no vote, though it has voted for n2 there: a node keeps its vote across restarts (Raft paper, figure 2)" />
      <property name="gap.skipped-steps" value="Not done: healing, catching up, final reads, comparing members, restarting all nodes, reads after restart (the run ended early)." />
      <property name="gap.undisturbed-leader" value="n2 stayed leader throughout, so no failover was tested. Faults must hit the leader for longer than its election timeout: raise --nemesis-interval and --time-limit." />
      <property name="gap.leader-safety" value="The durability of the log was not checked on n3, whose files disk faults may have damaged. To check it, run without disk faults." />
    </properties>
    <testcase classname="raftstorm.invalid" name="register: linearizable" time="0.0005" />
    <testcase classname="raftstorm.invalid" name="register: linearizable-by-index" time="0.0002" />
    <testcase classname="raftstorm.invalid" name="register: read-consistency" time="0.0211" />
    <testcase classname="raftstorm.invalid" name="register: statistics" time="0.0001">
      <error type="unknown" message="too few successful cas operations (0 of the 3 needed)">too few successful cas operations (0 of the 3 needed)</error>
    </testcase>
    <testcase classname="raftstorm.invalid" name="faults" time="0.0001">
      <error type="unknown" message="no clock took effect out of 1 requested (no-target: there is no known leader); no disk took effect out of 1 requested (None); no partition took effect out of 1 requested (no-target: a ring of majorities needs four nodes); no power took effect out of 1 requested (None)">no clock took effect out of 1 requested (no-target: there is no known leader); no disk took effect out of 1 requested (None); no partition took effect out of 1 requested (no-target: a ring of majorities needs four nodes); no power took effect out of 1 requested (None)</error>
    </testcase>
    <testcase classname="raftstorm.invalid" name="election-safety" time="0.0001" />
    <testcase classname="raftstorm.invalid" name="leader-safety" time="0.0003" />
    <testcase classname="raftstorm.invalid" name="state-machine-safety" time="0.0003" />
    <testcase classname="raftstorm.invalid" name="node-logs" time="0.0018" />
    <testcase classname="raftstorm.invalid" name="disk-faults" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.invalid" name="unhandled-exceptions" time="0.0001" />
    <testcase classname="raftstorm.invalid" name="availability" time="0.02" />
    <testcase classname="raftstorm.invalid" name="simulation" time="0">
      <failure type="safety" message="at 2.400 s: n3 starts again in term 1 with no vote, though it has voted for n2 there: a node keeps its vote across restarts (Raft paper, figure 2)">Cause: at 2.400 s: n3 starts again in term 1 with no vote, though it has voted for n2 there: a node keeps its vote across restarts (Raft paper, figure 2)
safety: at 2.400 s: n3 starts again in term 1 with no vote, though it has voted for n2 there: a node keeps its vote across restarts (Raft paper, figure 2)</failure>
    </testcase>
    <system-out>Warning: Not done: healing, catching up, final reads, comparing members, restarting all nodes, reads after restart (the run ended early).
Warning: The durability of the log was not checked on n3, whose files disk faults may have damaged. To check it, run without disk faults.</system-out>
  </testsuite>
</testsuites>
