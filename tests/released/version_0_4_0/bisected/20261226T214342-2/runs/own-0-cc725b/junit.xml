<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm own-0-cc725b" tests="12" failures="1" errors="2" skipped="6" time="0.414">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="2" />
      <property name="run" value="nights/20261226T214342-2/runs/own-0-cc725b" />
      <property name="replay" value="raftstorm replay nights/20261226T214342-2/runs/own-0-cc725b --node-source node" />
      <property name="cause" value="at 0.407 s: n2 leads term 1 with the votes of n1 and n2 alone: a candidate wins with the votes of a majority for the same term (Raft paper, 5.2)" />
    </properties>
    <testcase classname="raftstorm.own-0-cc725b" name="register: linearizable" time="0.0001">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.own-0-cc725b" name="register: linearizable-by-index" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.own-0-cc725b" name="register: read-consistency" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.own-0-cc725b" name="register: statistics" time="0">
      <error type="unknown" message="too few successful read operations (0 of the 10 needed); too few successful write operations (0 of the 10 needed); too few successful cas operations (0 of the 3 needed)">too few successful read operations (0 of the 10 needed); too few successful write operations (0 of the 10 needed); too few successful cas operations (0 of the 3 needed)</error>
    </testcase>
    <testcase classname="raftstorm.own-0-cc725b" name="election-safety" time="0" />
    <testcase classname="raftstorm.own-0-cc725b" name="leader-safety" time="0.0001" />
    <testcase classname="raftstorm.own-0-cc725b" name="state-machine-safety" time="0.0001">
      <error type="unknown" message="no two nodes recorded a hash for the same index">no two nodes recorded a hash for the same index</error>
    </testcase>
    <testcase classname="raftstorm.own-0-cc725b" name="node-logs" time="0.0001" />
    <testcase classname="raftstorm.own-0-cc725b" name="disk-faults" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.own-0-cc725b" name="unhandled-exceptions" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.own-0-cc725b" name="availability" time="0.0002">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.own-0-cc725b" name="simulation" time="0">
      <failure type="safety" message="at 0.407 s: n2 leads term 1 with the votes of n1 and n2 alone: a candidate wins with the votes of a majority for the same term (Raft paper, 5.2)">Cause: at 0.407 s: n2 leads term 1 with the votes of n1 and n2 alone: a candidate wins with the votes of a majority for the same term (Raft paper, 5.2)
safety: at 0.407 s: n2 leads term 1 with the votes of n1 and n2 alone: a candidate wins with the votes of a majority for the same term (Raft paper, 5.2)</failure>
    </testcase>
  </testsuite>
</testsuites>
