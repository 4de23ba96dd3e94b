<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm nightly" failures="1" errors="0" skipped="0" tests="2">
    <testcase classname="raftstorm.own" name="runs" time="0.1">
      <system-out>1 run: 1 invalid</system-out>
    </testcase>
    <testcase classname="raftstorm.own" name="simulation: elected-by-a-quorum" time="0.0">
      <failure type="safety" message="in 1 of 1 conclusive runs: at 0.407 s: n2 leads term 1 with the votes of n1 and n2 alone: a candidate wins with the votes of a majority for the same term (Raft paper, 5.2)">at 0.407 s: n2 leads term 1 with the votes of n1 and n2 alone: a candidate wins with the votes of a majority for the same term (Raft paper, 5.2)
Evidence: safety (simulation)
Bisection: first bad commit: 88ecf88 "Change 2" (5 seeds per commit)
Seeds: 2
Replay after `git checkout da43429be06d`: raftstorm replay nights/20261226T214342-2/failures/own-0-cc725b --node-source node</failure>
    </testcase>
  </testsuite>
</testsuites>
