<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm dictionary" tests="8" failures="2" errors="0" skipped="2" time="5.257">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="1" />
      <property name="run" value="results/explore/reduced-search/runs/trial-0-seed-1" />
      <property name="replay" value="raftstorm replay results/explore/reduced-search/runs/trial-0-seed-1 --system two_bugs.py" />
      <property name="cause" value="n1 served the read of set0 at 2.9 s. At 2.7 s, n1 was under the fault compact until 4.6 s. A read through n1 last returned the missing value at 2.3 s" />
      <property name="tested" value="Every written key was read at the end. Clients reached every node." />
      <property name="gap.undisturbed-leader" value="n1 stayed leader throughout, so no failover was tested. Faults must hit the leader for longer than its election timeout: lengthen your faults." />
    </properties>
    <testcase classname="raftstorm.dictionary" name="server-exits" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: linearizable" time="0.0009">
      <failure type="not-linearizable" message="these operations have no valid order: process 0 read [0,1] (1.298 s to 1.301 s); process 0 read [10] (3.532 s to 3.535 s)">not-linearizable: these operations have no valid order: process 0 read [0,1] (1.298 s to 1.301 s); process 0 read [10] (3.532 s to 3.535 s) (events 12, 40)</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: set-full" time="0.0146">
      <failure type="lost" message="process 0's add of 0 was acknowledged at 1.218 s, and process 3's read, which began at 5.165 s, did not see it, nor did any later read">lost: process 0's add of 0 was acknowledged at 1.218 s, and process 3's read, which began at 5.165 s, did not see it, nor did any later read (events 8, 63)
lost: process 0's add of 1 was acknowledged at 1.293 s, and process 3's read, which began at 5.165 s, did not see it, nor did any later read (events 10, 63)
lost: process 0's add of 2 was acknowledged at 1.313 s, and process 3's read, which began at 5.165 s, did not see it, nor did any later read (events 14, 63)
lost: process 0's add of 3 was acknowledged at 1.416 s, and process 3's read, which began at 5.165 s, did not see it, nor did any later read (events 16, 63)
lost: process 0's add of 4 was acknowledged at 1.437 s, and process 3's read, which began at 5.165 s, did not see it, nor did any later read (events 20, 63)</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: statistics" time="0.0001" />
    <testcase classname="raftstorm.dictionary" name="faults" time="0.0001" />
    <testcase classname="raftstorm.dictionary" name="node-logs" time="0.0029">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.dictionary" name="unhandled-exceptions" time="0.0001" />
    <testcase classname="raftstorm.dictionary" name="availability" time="0.0016" />
    <system-out>Every written key was read at the end.
Clients reached every node.</system-out>
  </testsuite>
</testsuites>
