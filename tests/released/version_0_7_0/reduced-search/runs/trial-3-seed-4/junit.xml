<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm dictionary" tests="8" failures="2" errors="0" skipped="2" time="4.666">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="4" />
      <property name="run" value="results/explore/reduced-search/runs/trial-3-seed-4" />
      <property name="replay" value="raftstorm replay results/explore/reduced-search/runs/trial-3-seed-4 --system two_bugs.py" />
      <property name="cause" value="n1 served the read of set0 at 1.1 s. At 1.1 s, n1 was under the fault compact until 3.1 s. A read through n1 last returned the missing value at 0.7 s" />
      <property name="tested" value="Every written key was read at the end. Clients reached every node." />
      <property name="gap.undisturbed-leader" value="n1 stayed leader throughout, so no failover was tested. Faults must hit the leader for longer than its election timeout: lengthen your faults." />
    </properties>
    <testcase classname="raftstorm.dictionary" name="server-exits" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: linearizable" time="0.0015">
      <failure type="not-linearizable" message="these operations have no valid order: process 0 read [0,1] (0.687 s to 0.689 s); process 0 read [3,4] (1.423 s to 1.434 s)">not-linearizable: these operations have no valid order: process 0 read [0,1] (0.687 s to 0.689 s); process 0 read [3,4] (1.423 s to 1.434 s) (events 6, 22)</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: set-full" time="0.0017">
      <failure type="lost" message="process 0's add of 0 was acknowledged at 0.555 s, and process 3's read, which began at 4.599 s, did not see it, nor did any later read">lost: process 0's add of 0 was acknowledged at 0.555 s, and process 3's read, which began at 4.599 s, did not see it, nor did any later read (events 0, 79)
lost: process 0's add of 1 was acknowledged at 0.681 s, and process 3's read, which began at 4.599 s, did not see it, nor did any later read (events 4, 79)
lost: process 0's add of 2 was acknowledged at 0.814 s, and process 3's read, which began at 4.599 s, did not see it, nor did any later read (events 8, 79)</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: statistics" time="0.0001" />
    <testcase classname="raftstorm.dictionary" name="faults" time="0.0003" />
    <testcase classname="raftstorm.dictionary" name="node-logs" time="0.0009">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.dictionary" name="unhandled-exceptions" time="0.0003" />
    <testcase classname="raftstorm.dictionary" name="availability" time="0.0009" />
    <system-out>Every written key was read at the end.
Clients reached every node.</system-out>
  </testsuite>
</testsuites>
