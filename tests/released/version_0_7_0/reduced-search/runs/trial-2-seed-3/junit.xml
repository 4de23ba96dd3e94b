<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm dictionary" tests="8" failures="4" errors="1" skipped="0" time="2.689">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="3" />
      <property name="run" value="results/explore/reduced-search/runs/trial-2-seed-3" />
      <property name="replay" value="raftstorm replay results/explore/reduced-search/runs/trial-2-seed-3 --system two_bugs.py" />
      <property name="cause" value="At 1.1 s, n1 was under the fault reload until 1.7 s. n1 last responded at 1.0 s, and failed at 1.1 s" />
      <property name="tested" value="Every written key was read at the end. Clients reached every node." />
      <property name="gap.undisturbed-leader" value="n1 stayed leader throughout, so no failover was tested. Faults must hit the leader for longer than its election timeout: lengthen your faults." />
    </properties>
    <testcase classname="raftstorm.dictionary" name="server-exits" time="0">
      <failure type="node-failed" message="at 1.122 s: n1 exited with code 2. It logged: panic: the configuration is nil">Cause: At 1.1 s, n1 was under the fault reload until 1.7 s. n1 last responded at 1.0 s, and failed at 1.1 s
node-failed: at 1.122 s: n1 exited with code 2. It logged: panic: the configuration is nil</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: linearizable" time="0.0009">
      <failure type="lost-element" message="process 4 read [] at 2.593 s without 0, after process 0's add of 0 had been acknowledged at 0.746 s">lost-element: process 4 read [] at 2.593 s without 0, after process 0's add of 0 had been acknowledged at 0.746 s (events 2, 23)</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: set-full" time="0.0058">
      <failure type="lost" message="process 0's add of 0 was acknowledged at 0.746 s, and process 4's read, which began at 2.580 s, did not see it, nor did any later read">lost: process 0's add of 0 was acknowledged at 0.746 s, and process 4's read, which began at 2.580 s, did not see it, nor did any later read (events 2, 23)
lost: process 0's add of 1 was acknowledged at 0.811 s, and process 4's read, which began at 2.580 s, did not see it, nor did any later read (events 4, 23)</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: statistics" time="0.0001">
      <error type="unknown" message="too few successful add operations (2 of the 10 needed); too few successful read operations (3 of the 10 needed)">too few successful add operations (2 of the 10 needed); too few successful read operations (3 of the 10 needed)</error>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="faults" time="0.0001" />
    <testcase classname="raftstorm.dictionary" name="node-logs" time="0.0013">
      <failure type="node-failed" message="n1, line 1 of its log: panic: the configuration is nil">Cause: At 1.1 s, n1 was under the fault reload until 1.7 s. n1 last responded at 1.0 s, and failed at 1.1 s
node-failed: n1, line 1 of its log: panic: the configuration is nil</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="unhandled-exceptions" time="0" />
    <testcase classname="raftstorm.dictionary" name="availability" time="0.0064" />
    <system-out>Every written key was read at the end.
Clients reached every node.</system-out>
  </testsuite>
</testsuites>
