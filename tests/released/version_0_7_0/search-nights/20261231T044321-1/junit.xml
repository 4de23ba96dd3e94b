<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm nightly" failures="2" errors="0" skipped="0" tests="3">
    <testcase classname="raftstorm.search" name="runs" time="357.2">
      <system-out>3 runs: 3 invalid</system-out>
    </testcase>
    <testcase classname="raftstorm.search" name="set: linearizable: lost-element" time="0.0">
      <failure type="lost-element" message="in 6 of 54 conclusive runs: process 3 read [] at 2.563 s without 0, after process 0's add of 0 had been acknowledged at 0.529 s">process 3 read [] at 2.563 s without 0, after process 0's add of 0 had been acknowledged at 0.529 s
Cause: n1 served the read of set0 at 2.6 s. At 1.1 s, n1 was under the fault reload until 1.8 s
1.04 s n1 returned 1 element to the read of set0
1.15 s n1 was under the fault reload until 1.8 s
2.56 s n1 returned 0 elements to the read of set0
Evidence: lost element (linearizable); lost (set-full); crash: panic: the configuration is nil (node-logs, server-exits)
Seeds: 1, 1, 1
Replay: raftstorm replay search-nights/20261231T044321-1/failures/search-0-959529-10001 --system two_bugs.py</failure>
    </testcase>
    <testcase classname="raftstorm.search" name="set: linearizable: not-linearizable" time="0.0">
      <failure type="not-linearizable" message="in 48 of 54 conclusive runs: process 3 read [] at 2.563 s without 0, after process 0's add of 0 had been acknowledged at 0.529 s">process 3 read [] at 2.563 s without 0, after process 0's add of 0 had been acknowledged at 0.529 s
Cause: n1 served the read of set0 at 2.6 s. At 1.1 s, n1 was under the fault reload until 1.8 s
1.04 s n1 returned 1 element to the read of set0
1.15 s n1 was under the fault reload until 1.8 s
2.56 s n1 returned 0 elements to the read of set0
Evidence: not linearizable (linearizable); lost (set-full); lost element (linearizable)
Seeds: 1, 1, 1
Replay: raftstorm replay search-nights/20261231T044321-1/failures/search-0-959529-10002 --system two_bugs.py</failure>
    </testcase>
  </testsuite>
</testsuites>
