"""Guesses promises from names, as release 0.11 did, for failures that were stored without one."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

_RAFT_CHECKERS: Final = ("election-safety", "leader-safety", "state-machine-safety", "disk-faults", "simulation")
_BY_CHECKER: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(("faults", "unhandled-exceptions", "run", "evidence", "coverage"), ()),
    **dict.fromkeys(("replica-agreement", "member-states"), ("convergence",)),
    **dict.fromkeys(("server-exits", "node-logs"), ("no-crashes",)),
    **dict.fromkeys(_RAFT_CHECKERS, ("raft-invariants",)),
    "recovery": ("recovery", "node-recovery", "failover"),
    "progress": ("accepted-work", "replication"),
}
_BY_KIND: Final = {
    **dict.fromkeys(("not-converged", "no-agreement", "wrong-final-value", "several-leaders"), "convergence"),
    "stuck-node": "node-recovery",
    "slow-recovery": "recovery",
}


def promises_of(checker: str) -> tuple[str, ...]:
    return _BY_CHECKER.get(checker, (checker.partition(": ")[0],))


def violated_promise(checker: str, kind: str, details: Mapping[str, Any]) -> str:
    judged = promises_of(checker) or (checker,)
    if details.get("only_after_restart"):
        return "durability"
    if (checker == "recovery" and "away" in details) or (checker == "progress" and "node" in details):
        return judged[-1]
    return _BY_KIND.get(kind, judged[0])
