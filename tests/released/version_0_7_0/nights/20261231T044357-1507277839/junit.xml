<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm nightly" failures="1" errors="0" skipped="2" tests="6">
    <testcase classname="raftstorm.expected" name="set: lost containing never" time="0.0">
      <skipped message="the pattern matched nothing" />
    </testcase>
    <testcase classname="raftstorm.correct" name="runs" time="1.0">
      <system-out>1 run: 1 valid</system-out>
    </testcase>
    <testcase classname="raftstorm.stale" name="runs" time="2.3">
      <system-out>1 run: 1 invalid</system-out>
    </testcase>
    <testcase classname="raftstorm.stale" name="register: linearizable: stale-read" time="0.0">
      <failure type="stale-read" message="in 1 of 1 conclusive runs: process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was invoked at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s">process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was invoked at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s
Cause: n3 served the read at 3.8 s, while it was cut off from the majority (since 2.9 s), and missed write 2 of r1 on n1 at 3.5 s
2.89 s n3 was cut off from n1 and n2 until 3.9 s
3.47 s n1 acknowledged write 2 of r1
3.83 s n3 returned 1 to the read of r1
Evidence: stale read (linearizable, read-consistency); index behind (linearizable-by-index)
Tested commit: 3999cb1
Seeds: 1
Replay: raftstorm replay nights/20261231T044357-1507277839/failures/stale-0-ed5395</failure>
    </testcase>
    <testcase classname="raftstorm.known" name="runs" time="0.3">
      <system-out>1 run: 1 invalid</system-out>
    </testcase>
    <testcase classname="raftstorm.known" name="simulation: votes-are-kept" time="0.0">
      <skipped message="expected: in 1 of 1 conclusive runs" />
    </testcase>
  </testsuite>
</testsuites>
