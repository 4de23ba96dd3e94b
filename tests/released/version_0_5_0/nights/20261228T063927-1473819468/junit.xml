<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm nightly" failures="1" errors="0" skipped="0" tests="3">
    <testcase classname="raftstorm.correct" name="runs" time="6.2">
      <system-out>1 run: 1 valid</system-out>
    </testcase>
    <testcase classname="raftstorm.stale" name="runs" time="9.7">
      <system-out>1 run: 1 invalid</system-out>
    </testcase>
    <testcase classname="raftstorm.stale" name="register: linearizable: stale-read" time="0.0">
      <failure type="stale-read" message="in 1 of 1 conclusive runs: process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was invoked at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s">process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was invoked at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s
Cause: n3 served the read at 3.8 s, while it was cut off from the majority (since 2.9 s), and missed write 2 of r1 on n1 at 3.5 s. Most unusual: 4.5 s n3 was cut off from n1 until 5.3 s (#3 partition); 4.9 s n3 reported being the leader until 15.7 s
Evidence: stale read (linearizable, read-consistency); index behind (linearizable-by-index)
Tested commit: e8a81c1
Seeds: 1
Replay: raftstorm replay nights/20261228T063927-1473819468/failures/stale-0-38687c</failure>
    </testcase>
  </testsuite>
</testsuites>
