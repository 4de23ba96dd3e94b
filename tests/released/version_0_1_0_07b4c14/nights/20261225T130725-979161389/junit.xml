<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm nightly" failures="3" errors="0" skipped="0" tests="5">
    <testcase classname="raftstorm.correct" name="runs" time="0.2">
      <system-out>1 valid</system-out>
    </testcase>
    <testcase classname="raftstorm.stale" name="runs" time="0.5">
      <system-out>1 invalid</system-out>
    </testcase>
    <testcase classname="raftstorm.stale" name="register: linearizable: stale-read" time="0.0">
      <failure type="stale-read" message="in 1 of 1 run: process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was begun at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s">process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was begun at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s

seed 1: raftstorm run --workload register --nemesis-interval 2.0 --schedule results/nights/20261225T130725-979161389/small/stale-0-1b7e81/schedule.toml --read-mode stale --judge-reads linearizable --cluster sim --nodes 3 --rate 40.0 --time-limit 1.688 --seed 1</failure>
    </testcase>
    <testcase classname="raftstorm.stale" name="register: linearizable-by-index: index-behind" time="0.0">
      <failure type="index-behind" message="in 1 of 1 run: process 5 read null from r1 at 2.169 s on n3, at log index 21, after log index 26 had been reported: process 1 wrote 9 to r2 at 2.131 s">process 5 read null from r1 at 2.169 s on n3, at log index 21, after log index 26 had been reported: process 1 wrote 9 to r2 at 2.131 s

seed 1: raftstorm run --workload register --nemesis-interval 2.0 --schedule results/nights/20261225T130725-979161389/small/stale-0-1b7e81/schedule.toml --read-mode stale --judge-reads linearizable --cluster sim --nodes 3 --rate 40.0 --time-limit 1.688 --seed 1</failure>
    </testcase>
    <testcase classname="raftstorm.stale" name="register: read-consistency: stale-read" time="0.0">
      <failure type="stale-read" message="in 1 of 1 run: process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was begun at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s">process 5 read 1 at 3.835 s, after process 3 had read 2 at 3.782 s; that was begun at 3.781 s, after process 0's write of 1 had been acknowledged at 2.338 s

seed 1: raftstorm run --workload register --nemesis-interval 2.0 --schedule results/nights/20261225T130725-979161389/small/stale-0-1b7e81/schedule.toml --read-mode stale --judge-reads linearizable --cluster sim --nodes 3 --rate 40.0 --time-limit 1.688 --seed 1</failure>
    </testcase>
  </testsuite>
</testsuites>
