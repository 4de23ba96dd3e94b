<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm dictionary" tests="8" failures="2" errors="0" skipped="2" time="41.451">
    <properties>
      <property name="verdict" value="invalid" />
      <property name="seed" value="1" />
      <property name="run" value="search-nights/20261231T044321-1/runs/search-0-959529-search/reduced/2/run-0-trial-3" />
      <property name="replay" value="raftstorm replay search-nights/20261231T044321-1/runs/search-0-959529-search/reduced/2/run-0-trial-3 --system two_bugs.py" />
      <property name="cause" value="n1 served the read of set0 at 5.3 s. At 4.8 s, n1 was under the fault compact until 6.8 s, one of 2 faults meanwhile. A read through n1 last returned the missing value at 4.7 s" />
      <property name="tested" value="Every written key was read at the end. Clients reached every node." />
      <property name="gap.undisturbed-leader" value="n1 stayed leader throughout, so no failover was tested. Faults must hit the leader for longer than its election timeout: lengthen your faults." />
      <property name="gap.availability" value="The recovery time was not checked after 15 of 18 faults, because another fault was active or the load was paused. To check more, use fewer kinds of fault or a longer --nemesis-interval." />
    </properties>
    <testcase classname="raftstorm.dictionary" name="server-exits" time="0">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: linearizable" time="0.0023">
      <failure type="not-linearizable" message="these operations have no valid order: process 0 read [10] (3.487 s to 3.491 s); process 0 read [18] (5.259 s to 5.263 s)">not-linearizable: these operations have no valid order: process 0 read [10] (3.487 s to 3.491 s); process 0 read [18] (5.259 s to 5.263 s) (events 40, 70)
not-linearizable: these operations have no valid order: process 0 read [16] (17.225 s to 17.228 s); process 0 read [26] (19.914 s to 19.919 s) (events 302, 348)
not-linearizable: these operations have no valid order: process 0 read [8] (27.851 s to 27.854 s); process 0 read [32] (33.877 s to 33.882 s) (events 502, 620)</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: set-full" time="0.0056">
      <failure type="lost" message="process 0's add of 0 was acknowledged at 1.179 s, and process 2's read, which began at 41.403 s, did not see it, nor did any later read">lost: process 0's add of 0 was acknowledged at 1.179 s, and process 2's read, which began at 41.403 s, did not see it, nor did any later read (events 8, 722)
lost: process 0's add of 1 was acknowledged at 1.246 s, and process 2's read, which began at 41.403 s, did not see it, nor did any later read (events 10, 722)
lost: process 0's add of 2 was acknowledged at 1.279 s, and process 2's read, which began at 41.403 s, did not see it, nor did any later read (events 14, 722)
lost: process 0's add of 3 was acknowledged at 1.374 s, and process 2's read, which began at 41.403 s, did not see it, nor did any later read (events 16, 722)
lost: process 0's add of 4 was acknowledged at 1.407 s, and process 2's read, which began at 41.403 s, did not see it, nor did any later read (events 20, 722)</failure>
    </testcase>
    <testcase classname="raftstorm.dictionary" name="set: statistics" time="0.0004" />
    <testcase classname="raftstorm.dictionary" name="faults" time="0.0002" />
    <testcase classname="raftstorm.dictionary" name="node-logs" time="0.0004">
      <skipped message="not applicable: there was nothing to check" />
    </testcase>
    <testcase classname="raftstorm.dictionary" name="unhandled-exceptions" time="0.0001" />
    <testcase classname="raftstorm.dictionary" name="availability" time="0.0032" />
    <system-out>Every written key was read at the end.
Clients reached every node.
Warning: The recovery time was not checked after 15 of 18 faults, because another fault was active or the load was paused. To check more, use fewer kinds of fault or a longer --nemesis-interval.</system-out>
  </testsuite>
</testsuites>
