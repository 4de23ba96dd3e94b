<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm invalid" tests="12" failures="1" errors="2" skipped="0" time="1.897">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="2" />
      <property name="run" value="runs/invalid" />
      <property name="cause" value="at 1.889 s: n2 starts again in term 1 with no vote, though it has voted for n2 there: a node keeps its vote across restarts (Raft paper, figure 2)" />
    </properties>
    <testcase classname="raftstorm.invalid" name="register: linearizable" time="0.0005" />
    <testcase classname="raftstorm.invalid" name="register: linearizable-by-index" time="0.0003" />
    <testcase classname="raftstorm.invalid" name="register: read-consistency" time="0.0007" />
    <testcase classname="raftstorm.invalid" name="register: statistics" time="0">
      <error type="unknown" message="0 cas operations succeeded where at least 3 are needed">0 cas operations succeeded where at least 3 are needed</error>
    </testcase>
    <testcase classname="raftstorm.invalid" name="faults" time="0">
      <error type="unknown" message="no disk took effect of 1 asked for (no-target: a quorum was lost, and has not recovered yet); no partition took effect of 1 asked for (no-target: a ring of majorities takes four nodes)">no disk took effect of 1 asked for (no-target: a quorum was lost, and has not recovered yet); no partition took effect of 1 asked for (no-target: a ring of majorities takes four nodes)</error>
    </testcase>
    <testcase classname="raftstorm.invalid" name="election-safety" time="0" />
    <testcase classname="raftstorm.invalid" name="leader-safety" time="0.0001" />
    <testcase classname="raftstorm.invalid" name="state-machine-safety" time="0.0002" />
    <testcase classname="raftstorm.invalid" name="node-logs" time="0.0022" />
    <testcase classname="raftstorm.invalid" name="unhandled-exceptions" time="0" />
    <testcase classname="raftstorm.invalid" name="availability" time="0.001" />
    <testcase classname="raftstorm.invalid" name="simulation" time="0">
      <failure type="safety" message="at 1.889 s: n2 starts again in term 1 with no vote, though it has voted for n2 there: a node keeps its vote across restarts (Raft paper, figure 2)">Why: at 1.889 s: n2 starts again in term 1 with no vote, though it has voted for n2 there: a node keeps its vote across restarts (Raft paper, figure 2)
safety: at 1.889 s: n2 starts again in term 1 with no vote, though it has voted for n2 there: a node keeps its vote across restarts (Raft paper, figure 2)</failure>
    </testcase>
  </testsuite>
</testsuites>
