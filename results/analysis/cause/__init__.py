"""Root-cause analysis: explains an invalid run in one sentence, each part of which links to its evidence.

Each rule matches anomalies against the history, faults and node traces, and names a violated invariant
(`checkers.raft_invariants`). A rule applies only if the evidence excludes every other explanation. Otherwise the cause
gives the anomaly's circumstances (circumstances.py), which need no traces, or is reported as unknown.
"""
