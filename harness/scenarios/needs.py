"""What a scenario may need, by the name that it uses, with what the user is told if the set-up lacks it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftstorm.checkers.raft.scenario_log import Lack
from raftstorm.harness.scenarios.faults import DISK, KILL, KINDS, MEMBERSHIP, POWER
from raftstorm.harness.scenarios.requests import LEASES, SESSIONS

FIELDS: Final = ("vote", "commit", "applied", "last_index", "last_term", "snapshot_index", "voters")
CRASHES: Final = "crashes"
DELETE: Final = "delete"
FIVE_NODES: Final = "five nodes"
FOLLOWER_LOGS: Final = "follower logs"
FOLLOWER_READS: Final = "follower reads"
LEARNERS: Final = "learners"
STATUS_WITHOUT_MAJORITY: Final = "status without a majority"
LONE_VOTER: Final = "lone voter"
MEMBER_CHANGES: Final = "member changes"
READS: Final = "reads"
REAL_NODES: Final = "real nodes"
SLOW_CLOCK: Final = "slow clock"
SNAPSHOTS: Final = "snapshots"
TRANSFER: Final = "transfer"

_ADD_METHODS: Final = "Add that to your client, if the server offers it."
_ALLOW_FAULTS: Final = "Allow them in --nemesis; `raftstorm doctor` says if the set-up cannot have them."
_ALLOW_CRASHES: Final = "Allow them in --nemesis, and promise durability; `raftstorm doctor` says what else is missing."
_PROMISE_READS: Final = "Use such reads in your client, if the server offers them."

LACKS: Final[Mapping[str, Lack]] = {
    **{field: Lack(field, "Report that in status(), if the server shows it.") for field in FIELDS},
    **{kind: Lack(f"{kind} faults", _ALLOW_FAULTS) for kind in KINDS},
    **{kind: Lack(f"{kind} faults", _ALLOW_CRASHES) for kind in (KILL, POWER)},
    DISK: Lack(f"{DISK} faults", "They need the faulty disk, and a server that survives or exits at a disk error."),
    CRASHES: Lack(f"{KILL} faults", _ALLOW_CRASHES),
    DELETE: Lack("delete(), and linearizable reads", _ADD_METHODS),
    FIVE_NODES: Lack(FIVE_NODES, "Add nodes to your compose file or inventory, or without one use --nodes 5."),
    FOLLOWER_LOGS: Lack("last_index from followers too", "Report that in status(), if the server shows it."),
    FOLLOWER_READS: Lack("the promise of linearizable or sequential reads", _PROMISE_READS),
    LEARNERS: Lack("add_learner() and promote_learner()", _ADD_METHODS),
    STATUS_WITHOUT_MAJORITY: Lack(
        "a server that reports its status after a restart without a majority",
        "Nothing needs to change, unless status() can read the state of such a server in another way.",
    ),
    MEMBER_CHANGES: Lack("add_member() and remove_member()", _ADD_METHODS),
    LONE_VOTER: Lack(
        "removed nodes that return with their data",
        "Nothing needs to change: a lone voter would lose its majority to an empty node that cannot join.",
    ),
    READS: Lack("the promise of linearizable reads", _PROMISE_READS),
    REAL_NODES: Lack(REAL_NODES, "Play it in containers, as local processes or over SSH."),
    SLOW_CLOCK: Lack(
        "--drift within what --drift-bound allows",
        "Play it in a run of its own, if the server promises to survive such a drift.",
    ),
    SNAPSHOTS: Lack("snapshot_index or log_entries()", _ADD_METHODS),
    TRANSFER: Lack("transfer_leadership()", _ADD_METHODS),
    LEASES: Lack(f"the workload {LEASES}", "It needs acquire_for() in your client, and a --workload that allows it."),
    SESSIONS: Lack(f"the workload {SESSIONS}", "It needs a client with sessions, and a --workload that allows it."),
}
FREQUENT_SNAPSHOTS: Final = "Give the server a `safe` parameter with which it takes a snapshot about every 20 entries."


def with_implied(needs: tuple[str, ...]) -> list[str]:
    """Adds what changes of the members need in turn."""
    if MEMBER_CHANGES not in needs and LEARNERS not in needs:
        return list(needs)
    return list(dict.fromkeys(["voters", MEMBER_CHANGES, MEMBERSHIP, KILL, *needs]))
