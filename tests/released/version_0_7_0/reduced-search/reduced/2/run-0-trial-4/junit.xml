<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm dictionary" tests="8" failures="2" errors="0" skipped="2" time="41.051">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="1" />
      <property name="run" value="results/explore/reduced-search/reduced/2/run-0-trial-4" />
      <property name="replay" value="raftstorm replay results/explore/reduced-search/reduced/2/run-0-trial-4 --system two_bugs.py" />
      <property name="cause" value="n1 served the read of set0 at 5.3 s. At 4.8 s, n1 was under the fault compact until 6.8 s, one of 2 faults meanwhile. A read through n1 last returned the missing value at 4.7 s" />
      <property name="tested" value="Every written key was read at the end. Clients reached every node." />
      <property name="gap.undisturbed-leader" value="n1 stayed leader throughout, so no failover was tested. Faults must hit the leader for longer than its election timeout: lengthen your faults." />
      <property name="gap.availability" value="The recovery time was not checked after 15 of 18 faults, because another fault was active or the load was paused. To check more, use fewer kinds of fault or a longer --nemesis-interval." />
    </properties>
    <testcase classname="raftstorm.dictionary" name="server-exits" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: linearizable" time="0.0069">
      <failure type="not-linearizable" message="these operations have no valid order: process 0 read [10] (3.500 s to 3.503 s); process 0 read [18] (5.272 s to 5.274 s)">not-linearizable: these operations have no valid order: process 0 read [10] (3.500 s to 3.503 s); process 0 read [18] (5.272 s to 5.274 s) (events 40, 70)
not-linearizable: these operations have no valid order: process 0 read [9] (15.376 s to 15.378 s); process 0 read [16] (17.239 s to 17.245 s) (events 274, 302)
not-linearizable: these operations have no valid order: process 0 read [32] (34.008 s to 34.017 s); process 0 read [49] (38.569 s to 38.572 s) (events 622, 696)</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: set-full" time="0.0101">
      <failure type="lost" message="process 0's add of 0 was acknowledged at 1.192 s, and process 2's read, which began at 40.953 s, did not see it, nor did any later read">lost: process 0's add of 0 was acknowledged at 1.192 s, and process 2's read, which began at 40.953 s, did not see it, nor did any later read (events 8, 722)
lost: process 0's add of 1 was acknowledged at 1.259 s, and process 2's read, which began at 40.953 s, did not see it, nor did any later read (events 10, 722)
lost: process 0's add of 2 was acknowledged at 1.289 s, and process 2's read, which began at 40.953 s, did not see it, nor did any later read (events 14, 722)
lost: process 0's add of 3 was acknowledged at 1.387 s, and process 2's read, which began at 40.953 s, did not see it, nor did any later read (events 16, 722)
lost: process 0's add of 4 was acknowledged at 1.415 s, and process 2's read, which began at 40.953 s, did not see it, nor did any later read (events 20, 722)</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: statistics" time="0.0005" />
    <testcase classname="raftstorm.dictionary" name="faults" time="0.0017" />
    <testcase classname="raftstorm.dictionary" name="node-logs" time="0.0003">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.dictionary" name="unhandled-exceptions" time="0.0001" />
    <testcase classname="raftstorm.dictionary" name="availability" time="0.0077" />
    <system-out>Every written key was read at the end.
Clients reached every node.
Warning: The recovery time was not checked after 15 of 18 faults, because another fault was active or the load was paused. To check more, use fewer kinds of fault or a longer --nemesis-interval.</system-out>
  </testsuite>
</testsuites>
