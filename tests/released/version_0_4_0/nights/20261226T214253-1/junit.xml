<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm nightly" failures="1" errors="0" skipped="0" tests="3">
    <testcase classname="raftstorm.correct" name="runs" time="0.8">
      <system-out>1 run: 1 valid</system-out>
    </testcase>
    <testcase classname="raftstorm.stale" name="runs" time="1.1">
      <system-out>1 run: 1 invalid</system-out>
    </testcase>
    <testcase classname="raftstorm.stale" name="register: linearizable: stale-read" time="0.0">
      <failure type="stale-read" message="in 1 of 1 conclusive runs: process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was invoked at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s">process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was invoked at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s
Cause: n3 served the read at 3.8 s, while it was cut off from the majority (since 2.9 s), and missed write 2 of r1 on n1 at 3.5 s
Evidence: stale read (linearizable, read-consistency); index behind (linearizable-by-index)
Seeds: 1
Replay: raftstorm replay nights/20261226T214253-1/failures/stale-0-516a41</failure>
    </testcase>
  </testsuite>
</testsuites>
