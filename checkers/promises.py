"""The catalogue of promises: what a system can be held to, and to which promise each anomaly belongs.

Besides these, each workload promises its consistency under its own name, and so does each check that a user adds. A
test withdraws a promise with an entry `NAME`, or `NAME@NODE`. docs/reference/running.md has the same table.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.verdict import Verdict

DURABILITY: Final = "durability"
CONVERGENCE: Final = "convergence"
RECOVERY: Final = "recovery"
NODE_RECOVERY: Final = "node-recovery"
FAILOVER: Final = "failover"
REPLICATION: Final = "replication"
ACCEPTED_WORK: Final = "accepted-work"
NO_CRASHES: Final = "no-crashes"
AVAILABILITY: Final = "availability"
RAFT_INVARIANTS: Final = "raft-invariants"

AWAY: Final = "away"
"""The detail of an outage that names the one node that a fault had taken away."""
ONLY_AFTER_RESTART: Final = "only_after_restart"
"""The detail of an anomaly in data that was still right before the final restart."""
RECOVERY_LIMIT: Final = "startup_timeout_s"


class Promise(NamedTuple):
    sentence: str
    default: str = "always"
    """When it is promised, unless the test withdraws it."""
    limit: str = ""
    """The attribute or option that raises its limit. Only promises of liveness have one."""
    is_per_node: bool = False


CONSISTENCY: Final = Promise("The workload's results meet its guarantee.")
CATALOGUE: Final = {
    DURABILITY: Promise("Acknowledged data survives a crash of all nodes.", "if the system is durable"),
    CONVERGENCE: Promise(
        "After all faults and writes, the nodes agree.",
        "without linearizable reads, or if nodes report their state",
        "convergence_timeout_s",
        is_per_node=True,
    ),
    RECOVERY: Promise("Each operation and key that worked before the faults works again.", limit=RECOVERY_LIMIT),
    NODE_RECOVERY: Promise(
        "Each node serves again what it served before the faults.", limit=RECOVERY_LIMIT, is_per_node=True
    ),
    FAILOVER: Promise(
        "Writes resume while any one node of a replicated role is away.",
        "if failover_timeout_s is set",
        "failover_timeout_s",
        is_per_node=True,
    ),
    REPLICATION: Promise(
        "A replica that is behind its leader advances.", "with several nodes", RECOVERY_LIMIT, is_per_node=True
    ),
    ACCEPTED_WORK: Promise(
        "Work that was accepted keeps getting done.", "for sets without linearizable reads", "convergence_timeout_s"
    ),
    NO_CRASHES: Promise("No server exits by itself, or logs a failure.", is_per_node=True),
    AVAILABILITY: Promise(
        "Enough requests are served, even during faults.", "with --min-availability or --max-outage", "--max-outage"
    ),
    RAFT_INVARIANTS: Promise("The nodes keep Raft's invariants.", "for the bundled node and in the simulator"),
}

_RAFT_CHECKERS: Final = ("election-safety", "leader-safety", "state-machine-safety", "disk-faults", "simulation")
_BY_CHECKER: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(("faults", "unhandled-exceptions", "run", "evidence", "coverage"), ()),  # they check the test
    **dict.fromkeys(("replica-agreement", "member-states"), (CONVERGENCE,)),
    **dict.fromkeys(("server-exits", "node-logs"), (NO_CRASHES,)),
    **dict.fromkeys(_RAFT_CHECKERS, (RAFT_INVARIANTS,)),
    "recovery": (RECOVERY, NODE_RECOVERY, FAILOVER),
    "progress": (ACCEPTED_WORK, REPLICATION),
}
_BY_KIND: Final = {
    **dict.fromkeys(("not-converged", "no-agreement", "wrong-final-value", "several-leaders"), CONVERGENCE),
    "stuck-node": NODE_RECOVERY,
    "slow-recovery": RECOVERY,
}


def promises_of(checker: str) -> tuple[str, ...]:
    """Returns the promises that a checker judges. That of a workload is named as in "register: linearizable"."""
    return _BY_CHECKER.get(checker, (checker.partition(": ")[0],))


def violated_promise(checker: str, kind: str, details: Mapping[str, Any]) -> str:
    judged = promises_of(checker) or (checker,)
    if details.get(ONLY_AFTER_RESTART):
        return DURABILITY
    if FAILOVER in judged and AWAY in details:
        return FAILOVER
    if REPLICATION in judged and "node" in details:
        return REPLICATION
    return _BY_KIND.get(kind, judged[0])


def is_promised(withdrawn: Collection[str], name: str, node: str | None = None) -> bool:
    return not withdrawn or (name not in withdrawn and f"{name}@{node}" not in withdrawn)


def withdrawal_line(name: str, nodes: Iterable[str] = (), *, has_class: bool = True) -> str:
    entries = [f"{name}@{node}" for node in nodes] or [name]
    return f"not_promised = {json.dumps(entries)}" if has_class else f"--not-promised {','.join(entries)}"


class Outcome(StrEnum):
    VIOLATED = "violated"
    HELD = "held"
    NOT_CHECKED = "not checked"
    NOT_PROMISED = "not promised"


class PromiseRecord(msgspec.Struct):
    """What one run has shown about one promise, as stored under `promises` in verdict.json."""

    name: str
    outcome: Outcome
    sentence: str = ""
    reason: str = ""
    """Why it was not checked or not promised, or what limits the evidence that it held."""
    limit_s: float | None = None
    limit_source: str = ""
    withdrawn: dict[str, str] = {}
    """The entries that withdraw it, wholly or for a node, each with its source."""
    inconclusive: bool = False
    """True if evidence is missing that the run was meant to gather."""
    advice: str = ""
    """For a failure of liveness, the lines that change the limit and withdraw the promise."""

    @property
    def limit(self) -> str:
        return "" if self.limit_s is None else f"limit {self.limit_s:g} s, from {self.limit_source}"


def verdict_of(records: Collection[PromiseRecord]) -> Verdict:
    outcomes = {record.outcome for record in records}
    if Outcome.VIOLATED in outcomes:
        return Verdict.INVALID
    is_proven = Outcome.HELD in outcomes and not any(record.inconclusive for record in records)
    return Verdict.VALID if is_proven else Verdict.UNKNOWN


def were_checked(records: Iterable[PromiseRecord]) -> dict[str, bool]:
    """Returns whether a run has checked each promise that was made."""
    made = (record for record in records if record.outcome is not Outcome.NOT_PROMISED)
    return {record.name: record.outcome is not Outcome.NOT_CHECKED for record in made}


def checked_in_any(runs: Collection[Mapping[str, bool]]) -> dict[str, bool]:
    checked = {name for run in runs for name in run if run[name]}
    return {name: name in checked for run in runs for name in run}


def never_checked(runs: Collection[Mapping[str, bool]]) -> list[str]:
    return [name for name, is_checked in checked_in_any(runs).items() if not is_checked]
