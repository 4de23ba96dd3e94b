<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm known-0-ed5395" tests="13" failures="1" errors="2" skipped="1" time="2.409">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="2" />
      <property name="run" value="nights/20261231T044357-1507277839/small/known-0-ed5395" />
      <property name="replay" value="raftstorm replay nights/20261231T044357-1507277839/small/known-0-ed5395" />
      <property name="cause" value="at 2.400 s: n3 starts again in term 1 with no vote, though it has voted for n2 there: a node keeps its vote across restarts (Raft paper, figure 2)" />
      <property name="gap.skipped-steps" value="Not done: healing, catching up, final reads, comparing members (the run ended early)." />
      <property name="gap.leader-safety" value="The durability of the log was not checked on n3, whose files disk faults may have damaged. To check it, run without disk faults." />
    </properties>
    <testcase classname="raftstorm.known-0-ed5395" name="register: linearizable" time="0.0042" />
    <testcase classname="raftstorm.known-0-ed5395" name="register: linearizable-by-index" time="0.0001" />
    <testcase classname="raftstorm.known-0-ed5395" name="register: read-consistency" time="0.0004" />
    <testcase classname="raftstorm.known-0-ed5395" name="register: statistics" time="0.0002">
      <error type="unknown" message="too few successful read operations (1 of the 10 needed); too few successful write operations (0 of the 10 needed); too few successful cas operations (0 of the 3 needed)">too few successful read operations (1 of the 10 needed); too few successful write operations (0 of the 10 needed); too few successful cas operations (0 of the 3 needed)</error>
    </testcase>
    <testcase classname="raftstorm.known-0-ed5395" name="faults" time="0.0001">
      <error type="unknown" message="no disk took effect out of 1 requested (None)">no disk took effect out of 1 requested (None)</error>
    </testcase>
    <testcase classname="raftstorm.known-0-ed5395" name="election-safety" time="0.0001" />
    <testcase classname="raftstorm.known-0-ed5395" name="leader-safety" time="0.0002" />
    <testcase classname="raftstorm.known-0-ed5395" name="state-machine-safety" time="0.0001" />
    <testcase classname="raftstorm.known-0-ed5395" name="node-logs" time="0.0001" />
    <testcase classname="raftstorm.known-0-ed5395" name="disk-faults" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.known-0-ed5395" name="unhandled-exceptions" time="0" />
    <testcase classname="raftstorm.known-0-ed5395" name="availability" time="0.0006" />
    <testcase classname="raftstorm.known-0-ed5395" name="simulation" time="0">
      <failure type="safety" message="at 2.400 s: n3 starts again in term 1 with no vote, though it has voted for n2 there: a node keeps its vote across restarts (Raft paper, figure 2)">Cause: at 2.400 s: n3 starts again in term 1 with no vote, though it has voted for n2 there: a node keeps its vote across restarts (Raft paper, figure 2)
safety: at 2.400 s: n3 starts again in term 1 with no vote, though it has voted for n2 there: a node keeps its vote across restarts (Raft paper, figure 2)</failure>
    </testcase>
    <system-out>Warning: Not done: healing, catching up, final reads, comparing members (the run ended early).
Warning: The durability of the log was not checked on n3, whose files disk faults may have damaged. To check it, run without disk faults.</system-out>
  </testsuite>
</testsuites>
