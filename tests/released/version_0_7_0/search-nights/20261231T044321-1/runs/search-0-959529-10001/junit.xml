<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm dictionary" tests="8" failures="4" errors="1" skipped="0" time="2.626">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="2" />
      <property name="run" value="search-nights/20261231T044321-1/runs/search-0-959529-search/reduced/1/run-1-trial-4" />
      <property name="replay" value="raftstorm replay search-nights/20261231T044321-1/runs/search-0-959529-search/reduced/1/run-1-trial-4 --system two_bugs.py" />
      <property name="cause" value="At 1.1 s, n1 was under the fault reload until 1.8 s. n1 last responded at 1.1 s, and failed at 1.2 s" />
      <property name="tested" value="Every written key was read at the end. Clients reached every node." />
      <property name="gap.undisturbed-leader" value="n1 stayed leader throughout, so no failover was tested. Faults must hit the leader for longer than its election timeout: lengthen your faults." />
    </properties>
    <testcase classname="raftstorm.dictionary" name="server-exits" time="0">
      <failure type="node-failed" message="at 1.171 s: n1 exited with code 2. It logged: panic: the configuration is nil">Cause: At 1.1 s, n1 was under the fault reload until 1.8 s. n1 last responded at 1.1 s, and failed at 1.2 s
node-failed: at 1.171 s: n1 exited with code 2. It logged: panic: the configuration is nil</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: linearizable" time="0.0008">
      <failure type="lost-element" message="process 3 read [] at 2.563 s without 0, after process 0's add of 0 had been acknowledged at 0.529 s">lost-element: process 3 read [] at 2.563 s without 0, after process 0's add of 0 had been acknowledged at 0.529 s (events 0, 29)</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: set-full" time="0.0005">
      <failure type="lost" message="process 0's add of 0 was acknowledged at 0.529 s, and process 3's read, which began at 2.556 s, did not see it, nor did any later read">lost: process 0's add of 0 was acknowledged at 0.529 s, and process 3's read, which began at 2.556 s, did not see it, nor did any later read (events 0, 29)
lost: process 0's add of 1 was acknowledged at 1.127 s, and process 3's read, which began at 2.556 s, did not see it, nor did any later read (events 4, 29)</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: statistics" time="0.0001">
      <error type="unknown" message="too few successful add operations (2 of the 10 needed); too few successful read operations (3 of the 10 needed)">too few successful add operations (2 of the 10 needed); too few successful read operations (3 of the 10 needed)</error>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="faults" time="0" />
    <testcase classname="raftstorm.dictionary" name="node-logs" time="0.0001">
      <failure type="node-failed" message="n1, line 1 of its log: panic: the configuration is nil">Cause: At 1.1 s, n1 was under the fault reload until 1.8 s. n1 last responded at 1.1 s, and failed at 1.2 s
node-failed: n1, line 1 of its log: panic: the configuration is nil</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="unhandled-exceptions" time="0" />
    <testcase classname="raftstorm.dictionary" name="availability" time="0.0007" />
    <system-out>Every written key was read at the end.
Clients reached every node.</system-out>
  </testsuite>
</testsuites>
