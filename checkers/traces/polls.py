"""Turns the status polls of a user's Raft nodes into trace records, to which the rules for traces apply.

A poll is weaker evidence than a trace, and the records state no more than it proves:

    the weakness                                    what a record does about it
    its fields may be from different instants       it has only what two responses in a row agree on (`RaftPoll`)
    a term may be reported before it is synced      `synced` is set only once the node has acted in that term
    the node may have restarted between two polls   `pid` changes unless that is ruled out
    the node may be a new, empty member             `member` changes, and polls during the change are left out
    a starting node may not have read its term      polls with the term 0 are left out
    a fault may destroy what Raft needs on disk     there are no records from then on, of any node
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import Any, Final

import msgspec

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.version_changes import version_changes
from raftstorm.checkers.fault_effects import CRASHES, Effect, Effects
from raftstorm.checkers.servers.server_exits import Downtime, downtimes
from raftstorm.checkers.traces.entries import Entry
from raftstorm.checkers.traces.records import Record

RAFT: Final = "raft"
"""The field of a line of status.jsonl that has a `RaftPoll` for each group. A cluster of one group has the name ""."""
FOLLOWED_NS: Final = 900_000_000
"""A follower has synced its term and vote once it has kept committing entries for this long on a healthy disk."""
MAX_STEP_NS: Final = 500_000_000
"""The most of that which one interval between polls can prove, since the process may have been paused in it."""
MAX_GAP_NS: Final = 2_000_000_000
"""Between polls that are further apart, a supervisor may have restarted the server unnoticed."""
_MAY_EMPTY: Final = frozenset({Effect.REPLACES_NODE, Effect.CHANGES_MEMBERSHIP})


class RaftPoll(msgspec.Struct, kw_only=True, omit_defaults=True):
    """What two status responses with the same term agree on, and the entries that were read between them.

    A term never falls, so whatever was read between the two readings of the term belongs to that term."""

    term: int
    role: str = ""
    vote: str | None = None
    leader: str | None = None
    commit: int = 0
    applied: int = 0
    """These two are the lower of both responses."""
    hash: str | None = None
    last_index: int | None = None
    """The higher of both responses."""
    last_term: int | None = None
    entries: list[Entry] = []


@dataclass
class _Faults:
    periods: Sequence[Downtime]
    exits: Sequence[Mapping[str, Any]]

    def had(self, node: str, effects: Effects, begin_ns: int, end_ns: int) -> bool:
        """Returns whether a fault with one of these effects may have acted on a node in a period."""
        return any(
            each.begin <= end_ns and (each.end is None or each.end >= begin_ns)
            for each in self.periods
            if each.effects & effects and (node in each.targets or not each.targets)
        )

    def has_exited(self, node: str, begin_ns: int, end_ns: int) -> bool:
        exits = (each for each in self.exits if each["node"] == node)
        return any(each["earliest"] <= end_ns and each["time"] >= begin_ns for each in exits)


@dataclass
class _Replica:
    """Builds the trace of one node in one group."""

    node: str
    faults: _Faults
    trace: list[Record] = field(default_factory=list)
    has_missed_poll: bool = False
    has_left_group: bool = False
    """A sharded system may move a replica away and back by itself."""
    _followed_ns: int = 0

    def add(self, poll: RaftPoll, sent_ns: int, time_ns: int) -> None:
        if not poll.term or self.faults.had(self.node, _MAY_EMPTY, sent_ns, time_ns):
            return
        record = _fields(poll) | {"node": self.node, "polled": time_ns, "sent": sent_ns}
        last: Record = self.trace[-1] if self.trace else record | {"pid": 0, "member": 0, "synced": False}
        period = last["sent"], time_ns
        is_new = self.has_left_group or self.faults.had(self.node, _MAY_EMPTY, *period)
        had_crash = self.faults.had(self.node, CRASHES, *period)
        has_exited = self.faults.has_exited(self.node, *period)
        was_away = self.has_missed_poll or time_ns - last["sent"] > MAX_GAP_NS
        may_have_restarted = is_new or had_crash or has_exited or was_away
        record |= {"pid": last["pid"] + may_have_restarted, "member": last["member"] + is_new}
        record |= {"previous": last["polled"], "restarted": has_exited or (had_crash and was_away)}

        is_unchanged = not is_new and (last["term"], last["vote"]) == (poll.term, poll.vote)
        if may_have_restarted or not is_unchanged:
            self._followed_ns = 0
        elif poll.commit > last["commit"]:
            self._followed_ns += min(sent_ns - last["polled"], MAX_STEP_NS)
        has_acted = poll.role == "leader" or self._followed_ns >= FOLLOWED_NS
        if self.faults.had(self.node, frozenset({Effect.IMPAIRS_DISK}), *period):
            has_acted, self._followed_ns = False, 0
        self.trace.append(record | {"synced": has_acted or (is_unchanged and last["synced"])})
        self.has_missed_poll = self.has_left_group = False


def _fields(poll: RaftPoll) -> dict[str, Any]:
    record = msgspec.structs.asdict(poll)
    # A log that is read from storage may not have the newest committed entries yet, but it has the applied ones.
    record["stable"] = min(filter(None, (poll.commit, poll.applied)), default=0)
    if poll.last_index is None:
        del record["last_index"]
    elif poll.last_index < max(poll.commit, poll.applied):  # it does not count a snapshot
        record["last_index"] = max(poll.commit, poll.applied)
    elif poll.last_index > 0 and poll.last_term and all(entry.position < poll.last_index for entry in poll.entries):
        record["entries"] = [*poll.entries, Entry(poll.last_index, poll.last_term, None)]
    return record


def first_loss(recording: Recording, *, is_durable: bool) -> Downtime | None:
    """Returns the first fault after which a node may lack what it had synced. Raft promises nothing from then on."""
    destructive = {Effect.DAMAGES_FILES, *(() if is_durable else CRASHES)}
    periods = (each for each in downtimes(recording.history.nemesis) if each.effects & destructive)
    return min(periods, key=lambda each: each.begin, default=None)


def poll_traces(recording: Recording, until_ns: float = inf) -> dict[str, dict[str, list[Record]]]:
    """Returns the traces of each replication group. Raises ValidationError for a malformed poll."""
    faults = _Faults(downtimes(recording.history.nemesis), recording.exits)
    # Another version may well compute its hash in another way.
    upgraded_ns = min((each.time for each in version_changes(recording.history.nemesis)), default=inf)
    groups: dict[str, dict[str, _Replica]] = {}
    for line in _before(recording.statuses, until_ns):
        node = line["node"]
        for group, poll in msgspec.convert(line.get(RAFT, {}), dict[str, RaftPoll]).items():
            poll.hash = poll.hash if line["time"] < upgraded_ns else None
            replicas = groups.setdefault(group, {})
            replicas.setdefault(node, _Replica(node, faults)).add(poll, line["sent"], line["time"])
        for group, replicas in groups.items():
            if replica := replicas.get(node):
                replica.has_missed_poll |= not line.get("groups", {}).get(group, line).get("term")
                replica.has_left_group |= "groups" in line and group not in line["groups"]
    # A node that is alone leads before it has synced anything, and no other node can contradict it.
    return {
        group: {node: replica.trace for node, replica in sorted(replicas.items())}
        for group, replicas in groups.items()
        if len(replicas) > 1
    }


def _before(lines: Iterable[Mapping[str, Any]], until_ns: float) -> Iterator[Mapping[str, Any]]:
    return (line for line in lines if line["time"] < until_ns)
