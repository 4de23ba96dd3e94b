"""The catalogue of promises: what a system can be held to, and what a run records about each.

Besides these, each workload promises its consistency under its own name, and so does each check that a user adds. A
test withdraws a promise with an entry `NAME`, or `NAME@NODE`. docs/reference/running.md has the same table.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.verdict import Anomaly, Result, Verdict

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
IGNORED: Final = "not_promised"
"""The detail of a result that lists the withdrawn promises whose anomalies were left out."""
UNCLEAR: Final = "unclear"
"""The detail of a result that describes data which may or may not have survived the final restart."""
RECOVERY_LIMIT: Final = "recovery_timeout_s"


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
        "if reads may be stale, or a system plug-in has state()",
        "convergence_timeout_s",
        is_per_node=True,
    ),
    RECOVERY: Promise(
        "Each operation and key that worked before the faults works again.", "on real nodes", RECOVERY_LIMIT
    ),
    NODE_RECOVERY: Promise(
        "Each node serves again what it served before the faults.", "on real nodes", RECOVERY_LIMIT, is_per_node=True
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
    RAFT_INVARIANTS: Promise(
        "The nodes keep Raft's invariants.", "with implements_raft, for the bundled node and in the simulator"
    ),
}


def own_promise(name: str) -> str:
    """Returns the promise of a workload or of a user's check, which must not be mistaken for one of the catalogue."""
    return f"{name}-check" if name in CATALOGUE else name


def judged_by(result: Result) -> tuple[str, ...]:
    return (own_promise(result.checker),) if result.promises is None else result.promises


def promise_of(anomaly: Anomaly, result: Result) -> str:
    return anomaly.promise or next(iter(judged_by(result)), result.checker)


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


class PromiseWitness(msgspec.Struct, omit_defaults=True):
    """The evidence that a promise held. The other fields have the facts that `text` states."""

    text: str
    operations: list[int] = []
    """The event indexes of their invocations."""
    key: str | None = None
    nodes: list[str] = []
    fault: str | None = None
    seconds: float | None = None
    count: int | None = None
    caveat: str = ""
    invariants: list[str] = []
    """The ids of those that the run's polls have checked."""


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
    withdrawal: str = ""
    """The second half of that advice, which is all that applies if the system keeps reporting an error."""
    witness: PromiseWitness | None = None
    """Set if it held."""

    @property
    def limit(self) -> str:
        """Words such as "recovery_timeout_s allows 20 s"."""
        return "" if self.limit_s is None else f"{self.limit_source} allows {self.limit_s:g} s"


def verdict_of(records: Collection[PromiseRecord]) -> Verdict:
    outcomes = {record.outcome for record in records}
    if Outcome.VIOLATED in outcomes:
        return Verdict.INVALID
    is_proven = Outcome.HELD in outcomes and not any(record.inconclusive for record in records)
    return Verdict.VALID if is_proven else Verdict.UNKNOWN


def were_checked(records: Iterable[PromiseRecord]) -> dict[str, bool]:
    """Returns whether a run has checked each promise that was made. Each invariant that it has checked is added."""
    made = [record for record in records if record.outcome is not Outcome.NOT_PROMISED]
    invariants = {rule: True for record in made if record.witness for rule in record.witness.invariants}
    return {record.name: record.outcome is not Outcome.NOT_CHECKED for record in made} | invariants


def checked_in_any(runs: Collection[Mapping[str, bool]]) -> dict[str, bool]:
    checked = {name for run in runs for name in run if run[name]}
    return {name: name in checked for run in runs for name in run}


def never_checked(runs: Collection[Mapping[str, bool]]) -> list[str]:
    return [name for name, is_checked in checked_in_any(runs).items() if not is_checked]
