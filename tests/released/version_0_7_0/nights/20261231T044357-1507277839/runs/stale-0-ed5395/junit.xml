<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm stale-0-ed5395" tests="14" failures="3" errors="0" skipped="1" time="19.953">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="1" />
      <property name="run" value="nights/20261231T044357-1507277839/runs/stale-0-ed5395" />
      <property name="replay" value="raftstorm replay nights/20261231T044357-1507277839/runs/stale-0-ed5395" />
      <property name="cause" value="n3 served the read at 3.8 s, while it was cut off from the majority (since 2.9 s), and missed write 2 of r1 on n1 at 3.5 s" />
      <property name="tested" value="Faults caused a change of leader." />
    </properties>
    <testcase classname="raftstorm.stale-0-ed5395" name="register: linearizable" time="0.0016">
      <failure type="stale-read" message="process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was invoked at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s">Cause: n3 served the read at 3.8 s, while it was cut off from the majority (since 2.9 s), and missed write 2 of r1 on n1 at 3.5 s
stale-read: process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was invoked at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s (events 127, 247, 255)</failure>
    </testcase>
    <testcase classname="raftstorm.stale-0-ed5395" name="register: linearizable-by-index" time="0.0421">
      <failure type="index-behind" message="process 5 read null from r1 at 2.169 s on n3, at log index 21, after log index 26 had been reported: process 1 wrote 9 to r2 at 2.131 s">Cause: n3 served the read at 3.8 s, while it was cut off from the majority (since 2.9 s), and missed write 2 of r1 on n1 at 3.5 s
index-behind: process 5 read null from r1 at 2.169 s on n3, at log index 21, after log index 26 had been reported: process 1 wrote 9 to r2 at 2.131 s (events 107, 111)
index-behind: process 5 read null from r1 at 2.182 s on n3, at log index 21, after log index 26 had been reported: process 1 wrote 9 to r2 at 2.131 s (events 107, 113)
index-behind: process 5 read 13 from r4 at 3.030 s on n3, at log index 37, after log index 39 had been reported: process 1 found 9 instead of 5 in r0 at 2.904 s (events 181, 190)
index-behind: process 8 read 9 from r0 at 3.038 s on n3, at log index 37, after log index 39 had been reported: process 1 found 9 instead of 5 in r0 at 2.904 s (events 181, 192)
index-behind: process 5 read 5 from r3 at 3.135 s on n3, at log index 37, after log index 39 had been reported: process 1 found 9 instead of 5 in r0 at 2.904 s (events 181, 197)
index-behind: process 5 read 5 from r3 at 3.383 s on n3, at log index 37, after log index 42 had been reported: process 1 wrote 13 to r0 at 3.363 s (events 213, 217)
index-behind: process 5 read 5 from r3 at 3.388 s on n3, at log index 37, after log index 42 had been reported: process 1 wrote 13 to r0 at 3.363 s (events 213, 221)
index-behind: process 5 read 1 from r1 at 3.835 s on n3, at log index 37, after log index 49 had been reported: process 0 wrote 17 to r0 at 3.832 s (events 252, 255)
index-behind: process 4 read 6 from r1 at 4.637 s on n2, at log index 63, after log index 64 had been reported: process 3 read 20 from r0 at 4.597 s (events 322, 327)
index-behind: process 4 read 6 from r1 at 4.653 s on n2, at log index 63, after log index 64 had been reported: process 3 read 20 from r0 at 4.597 s (events 322, 331)
index-behind: process 4 read 13 from r2 at 4.828 s on n2, at log index 63, after log index 64 had been reported: process 3 read 20 from r0 at 4.597 s (events 322, 349)
index-behind: process 3 read 20 from r0 at 5.026 s on n1, at log index 64, after log index 68 had been reported: process 7 found 13 instead of 14 in r2 at 4.957 s (events 359, 361)
index-behind: process 3 read 13 from r2 at 5.121 s on n1, at log index 64, after log index 70 had been reported: process 7 wrote 10 to r3 at 5.114 s (events 367, 369)
index-behind: process 3 read 20 from r0 at 5.198 s on n1, at log index 64, after log index 71 had been reported: process 20 found 22 instead of 20 in r4 at 5.146 s (events 371, 375)</failure>
    </testcase>
    <testcase classname="raftstorm.stale-0-ed5395" name="register: read-consistency" time="0.0063">
      <failure type="stale-read" message="process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was invoked at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s">Cause: n3 served the read at 3.8 s, while it was cut off from the majority (since 2.9 s), and missed write 2 of r1 on n1 at 3.5 s
stale-read: process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was invoked at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s (events 127, 247, 255)</failure>
    </testcase>
    <testcase classname="raftstorm.stale-0-ed5395" name="register: statistics" time="0.0001" />
    <testcase classname="raftstorm.stale-0-ed5395" name="faults" time="0.0001" />
    <testcase classname="raftstorm.stale-0-ed5395" name="election-safety" time="0.0003" />
    <testcase classname="raftstorm.stale-0-ed5395" name="leader-safety" time="0.0018" />
    <testcase classname="raftstorm.stale-0-ed5395" name="state-machine-safety" time="0.0009" />
    <testcase classname="raftstorm.stale-0-ed5395" name="node-logs" time="0.0001" />
    <testcase classname="raftstorm.stale-0-ed5395" name="disk-faults" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.stale-0-ed5395" name="unhandled-exceptions" time="0.0001" />
    <testcase classname="raftstorm.stale-0-ed5395" name="availability" time="0.0029" />
    <testcase classname="raftstorm.stale-0-ed5395" name="simulation" time="0" />
    <testcase classname="raftstorm.stale-0-ed5395" name="member-states" time="0" />
    <system-out>Faults caused a change of leader.</system-out>
  </testsuite>
</testsuites>
