"""Checks Raft's safety properties on node traces, which can reveal violations that no client observed.

The checks use only the records that each node writes about itself (docs/internals/trace-format.md):

    elections.py        a term has one leader, whose log never shrinks and is complete; a node votes once per term
    durability.py       durable entries are kept, unless a fault damaged the disk; truncated ones do not reappear
    state_hashes.py     nodes at the same applied index have applied the same entries, and have equal snapshots
    membership.py       nodes with the same log use the same configuration

A user's Raft server writes no traces, so polled_invariants.py applies these rules to records that polls.py makes from
its status polls. Those also have log entries, which entries.py compares. In scenarios, quorums.py counts majorities.

A false alarm would be worse than a miss, so each rule explains why only a bug can violate it.
"""

from __future__ import annotations

from dataclasses import dataclass

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.promises import RAFT_INVARIANTS
from raftstorm.checkers.raft.durability import exempt_damaged_disks, lost_entries, revived_entries
from raftstorm.checkers.raft.elections import (
    incomplete_leaders,
    shortened_logs,
    term_and_vote_violations,
    two_leaders,
)
from raftstorm.checkers.raft.membership import different_members
from raftstorm.checkers.raft.state_hashes import (
    checkpoints,
    count_compared,
    different_snapshots,
    different_states,
    snapshots,
)
from raftstorm.checkers.raft.trace_lines import Traces, trace_lines
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

MOST_ANOMALIES = 10
"""One lost entry changes every later hash, so only the first few anomalies are useful."""


@dataclass(frozen=True)
class ElectionSafety:
    name: str = "election-safety"
    judges = (RAFT_INVARIANTS,)

    def check(self, recording: Recording, budget: Budget) -> Result:
        traces = trace_lines(recording)
        anomalies = [*two_leaders(traces), *term_and_vote_violations(traces)]
        return _result(self.name, traces, anomalies)


@dataclass(frozen=True)
class StateMachineSafety:
    """Checks that nodes with the same log have the same state and configuration."""

    name: str = "state-machine-safety"
    judges = (RAFT_INVARIANTS,)

    def check(self, recording: Recording, budget: Budget) -> Result:
        traces = trace_lines(recording)
        anomalies = [*different_states(traces), *different_snapshots(traces), *different_members(traces)]
        result = _result(self.name, traces, anomalies)
        indexes = count_compared(checkpoints(traces))
        result.details |= {"indexes_compared": indexes, "snapshots_compared": count_compared(snapshots(traces))}
        if not indexes and len(traces) > 1 and result.verdict is Verdict.VALID:
            result.verdict, result.reason = Verdict.UNKNOWN, "no two nodes recorded a hash for the same index"
        return result


@dataclass(frozen=True)
class LeaderSafety:
    """Checks leader append-only, leader completeness and log durability.

    Traces contain only lengths and terms. StateMachineSafety covers log matching, through the hashes of applied
    entries.
    """

    name: str = "leader-safety"
    judges = (RAFT_INVARIANTS,)

    def check(self, recording: Recording, budget: Budget) -> Result:
        traces = trace_lines(recording)
        sound, warnings = exempt_damaged_disks(traces, recording.history.nemesis)
        leaders = [*shortened_logs(traces), *incomplete_leaders(traces)]
        anomalies = [*leaders, *lost_entries(sound), *revived_entries(sound)]
        result = _result(self.name, traces, anomalies)
        if warnings:
            result.details["warnings"] = warnings
        return result


def _result(name: str, traces: Traces, anomalies: list[Anomaly]) -> Result:
    records = sum(len(trace) for trace in traces.values())
    if not records:
        return Result(checker=name, verdict=Verdict.UNKNOWN, reason="there are no node traces")
    return Result(
        checker=name,
        verdict=Verdict.INVALID if anomalies else Verdict.VALID,
        anomalies=anomalies[:MOST_ANOMALIES],
        operations=records,
        details={"anomalies": len(anomalies)},
    )
