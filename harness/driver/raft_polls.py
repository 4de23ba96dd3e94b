"""Extends the status polls of a system that states `implements_raft`, and checks them while the run goes on.

Such a poll reads the status, a range of the log, and the status again. checkers/raft/polls.py says what that proves.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from hashlib import blake2b
from itertools import product
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.events import Event
from raftstorm.checkers.history import History
from raftstorm.checkers.raft.polled_invariants import PolledInvariants
from raftstorm.checkers.raft.records import Entry, Members, Poll, RaftPoll
from raftstorm.checkers.verdict import Anomaly
from raftstorm.harness.errors import PluginError
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Definite, Indefinite, ReportsLog, Status, System
from raftstorm.harness.world import World

MAX_ENTRIES: Final = 64
OVERLAP: Final = 3
"""A range begins this far before the node's previous commit index. Logs can differ only after that index."""
INTERVAL_NS: Final = 400_000_000
"""While nothing changes, more frequent polls read only the status, and only once."""
QUIET_AFTER_NS: Final = 200_000_000
"""A cluster is quiet after this long without a request, a fault or news in a poll."""
SLOW_ELECTION_S: Final = 1.0
"""With quicker timers, scenarios need every poll to time a restart or a snapshot."""
POLLS_PER_ELECTION: Final = 12
MAX_QUIET_INTERVAL_S: Final = 0.12
TIMEOUT_S: Final = 1.0
CHECK_INTERVAL_S: Final = 0.5
CHECK_SHARE: Final = 0.02
"""Checks during the run take at most this share of a core."""
RECENT_LINES: Final = 3000
"""They look only at these lines of status.jsonl, so that their cost does not grow with the run."""


class UnusableResult(PluginError):
    """Its message is a whole sentence. The place at which it was raised would not help the user."""


class LogRange(NamedTuple):
    entries: Sequence[Entry] = ()
    covered: int | None = None
    """The applied entries up to here were left out, so a snapshot covers them."""


class RaftPoller:
    def __init__(self, world: World, system: System) -> None:
        self._world, self._system = world, system
        self._latest: dict[tuple[str, str], RaftPoll] = {}
        self._committed: dict[tuple[str, str], int] = {}
        """The highest commit index of each node in each group. A restart may reset the one that it reports."""
        self.polled_ns: dict[str, int] = {}
        """When each node's log was last read. A node that is missing here is due."""
        self.log_error = ""
        """Why `log_entries()` last failed, unless it has worked since."""
        self.nemesis: list[Event] = []
        self.lines: deque[Mapping[str, Any]] = deque(maxlen=RECENT_LINES)
        self.observer: Callable[[Poll], None] | None = None
        """A scenario that waits for polls. Meanwhile they are frequent, and any change of an index is news."""
        self.election_s = 0.0
        """How long the cluster takes to replace a leader, once a scenario has measured that."""
        self._active_ns = 0

    def hasten(self, node: str) -> None:
        self.polled_ns.pop(node, None)
        self.note_activity()

    def note_activity(self) -> None:
        self._active_ns = self._world.now()

    def can_wait(self, polled_ns: int) -> bool:
        """While nothing happens, only a server's timer can bring news. So slow timers need fewer polls."""
        if self.election_s < SLOW_ELECTION_S:
            return False
        now_ns = self._world.now()
        interval_s = min(self.election_s / POLLS_PER_ELECTION, MAX_QUIET_INTERVAL_S)
        return now_ns > self._active_ns + QUIET_AFTER_NS and now_ns < polled_ns + interval_s * 1e9

    def is_due(self, node: str, status: Status) -> bool:
        """Returns True if a node's status has news, or if it can be compared with the hash of another node."""
        is_overdue = self._world.now() >= self.polled_ns.get(node, 0) + INTERVAL_NS
        for group, own in _checked(status).items():
            last = self._latest.get((node, group))
            if is_overdue or last is None or (last.term, last.role, last.vote) != (own.term, own.role, _vote(own)):
                return True
            indexes = last.commit or 0, last.applied or 0, last.last_index, last.last_term
            if self.observer and indexes != (own.commit, own.applied, own.last_index, own.last_term):
                return True
            if last.members != _members(own):
                return True
            hashed = (poll.applied for (_, name), poll in self._latest.items() if name == group and poll.hash)
            if own.applied != last.applied and own.applied in hashed:
                return True
        return False

    async def read_logs(self, node: Node, status: Status) -> dict[str, LogRange]:
        """Raises UnusableResult if the system returns something other than entries."""
        self.polled_ns[node.name] = self._world.now()
        logs = {}
        for group, own in by_group(status).items() if isinstance(self._system, ReportsLog) else ():
            end = _log_end(own)
            committed = self._committed.get((node.name, group), own.commit or own.applied)
            first = max(1, min(committed or end, end) - OVERLAP)
            logs[group] = await self._read_log(node, group, first, end, own.applied)
        return logs

    async def _read_log(self, node: Node, group: str, first: int, end: int, applied: int) -> LogRange:
        """Asks for nothing beyond `end`, since the calls of many libraries abort there."""
        assert isinstance(self._system, ReportsLog)
        last = min(first + MAX_ENTRIES - 1, end)
        if last < first:
            return LogRange()
        try:
            rows = await self._system.log_entries(self._world, node, first, last, group=group, timeout_s=TIMEOUT_S)
            self.log_error = "" if rows is not None else self.log_error
        except (Definite, Indefinite) as error:
            rows, self.log_error = None, " ".join(str(error).split())
        entries = sorted(each for each in _to_entries(rows or ()) if first <= each.position <= last)
        covered = min(entries[0].position - 1 if entries else last, applied)
        is_covered = rows is not None and covered >= first
        return LogRange(_without_leftovers(entries, min(last, applied)), covered if is_covered else None)

    async def snapshot_index(self, node: Node, above: int) -> int:
        """Returns an index that a node's snapshot covers. It is above the given one if the snapshot is."""
        group, poll = next((group, poll) for (name, group), poll in self._latest.items() if name == node.name)
        if (poll.snapshot_index or 0) > above or not isinstance(self._system, ReportsLog):
            return poll.snapshot_index or 0
        log = await self._read_log(node, group, above + 1, _log_end(poll), poll.applied or poll.commit or 0)
        return log.covered or 0

    async def keeps_entry(self, node: Node, index: int) -> bool:
        """Returns True if a node shows that its log still has this entry."""
        if not isinstance(self._system, ReportsLog):
            return False
        group, poll = next((group, poll) for (name, group), poll in self._latest.items() if name == node.name)
        log = await self._read_log(node, group, index, _log_end(poll), index)
        return any(entry.position == index for entry in log.entries)

    def confirm(
        self, node: str, first: Status, logs: Mapping[str, LogRange], second: Status, period: tuple[int, int]
    ) -> dict[str, Any]:
        """Returns the `RaftPoll` of each group in which both responses have the same term and vote."""
        polls, later, (sent_ns, now_ns) = {}, _checked(second), period
        for group, one in by_group(first).items():
            other = later.get(group)
            if other is not None and (one.term, _vote(one)) == (other.term, _vote(other)):
                last = self._latest.get((node, group))
                poll = polls[group] = self._latest[node, group] = _agreed(one, other, logs.get(group, LogRange()))
                if poll != last:
                    self.note_activity()
                if last and last.members != poll.members:  # a commit counts only after two polls with its voters
                    self.hasten(node)
                self._committed[node, group] = max(
                    poll.commit or poll.applied or 0, self._committed.get((node, group), 0)
                )
                if self.observer:
                    times: dict[str, Any] = {"sent": sent_ns, "polled": now_ns, "previous": sent_ns}
                    self.observer(Poll(**msgspec.structs.asdict(poll) | times, node=node))
        builtins: dict[str, Any] = msgspec.to_builtins(polls)
        return builtins

    async def wait_for_violation(self, checker: PolledInvariants, exits: Callable[[], Sequence[Any]]) -> Anomaly:
        cost_s, violations = 0.0, list[Anomaly]()
        while True:
            await self._world.sleep(max(CHECK_INTERVAL_S, 0 if violations else cost_s / CHECK_SHARE))
            began_ns = self._world.now()
            recording = Recording(History(self.nemesis), statuses=self.lines, exits=msgspec.to_builtins(exits()))
            # Looking twice gives the other nodes a poll for the report, and a fault the time to be recorded.
            was_found, violations = bool(violations), checker.violations(recording)
            if was_found and violations:
                return violations[0]
            cost_s = (self._world.now() - began_ns) / 1e9


def _log_end(status: Status | RaftPoll) -> int:
    """Returns the last index that a node has reported to be in its log, or in its snapshot."""
    if status.last_index is not None:
        return status.last_index
    return max(status.commit or 0, status.applied or 0)


def by_group(status: Status) -> dict[str, Status]:
    """Returns a node's status in each group in which it has a term."""
    return {group: own for group, own in (status.groups or {"": status}).items() if "term" not in own.omitted}


def _checked(status: Status) -> dict[str, Status]:
    groups = by_group(status)
    for own, name in product(
        groups.values(), ("term", "commit", "applied", "last_index", "last_term", "snapshot_index")
    ):
        number = getattr(own, name)
        if type(number) is not int and number is not None and name not in own.omitted:
            raise UnusableResult(f"The `{name}` of a Status must be an integer, not {number!r:.60}.")
    return groups


def _vote(status: Status) -> str | None:
    """Servers have many ways to say "nobody". Taking a node's id for one of them can only hide a violation."""
    vote = str(status.vote or "")
    return None if vote in ("", "0") or vote.startswith("-") else vote


def _agreed(one: Status, other: Status, log: LogRange) -> RaftPoll:
    omitted = one.omitted + other.omitted
    poll = RaftPoll(
        term=one.term,
        role=one.role if one.role == other.role else "",
        vote=_vote(one),
        leader=None if other.leader is None else str(other.leader),
        commit=None if "commit" in omitted else max(0, min(one.commit, other.commit)),
        applied=None if "applied" in omitted else max(0, min(one.applied, other.applied)),
        snapshot_index=log.covered if other.snapshot_index is None else other.snapshot_index,
        entries=[*log.entries],
        members=_members(one) if _members(one) == _members(other) else None,
    )
    if one.hash is not None and (one.applied, one.hash) == (other.applied, other.hash):
        poll.hash = _digest(one.hash)
    if one.last_index is not None and other.last_index is not None:
        poll.last_index = max(one.last_index, other.last_index)
        if (one.last_index, one.last_term) == (other.last_index, other.last_term):
            poll.last_term = one.last_term
    return poll


def _members(status: Status) -> Members | None:
    if status.voters is None:
        return None
    lists = {"voters": status.voters, "outgoing": status.outgoing or (), "learners": status.learners or ()}
    for name, names in lists.items():
        if isinstance(names, str) or not isinstance(names, Collection) or not all(type(it) is str for it in names):
            raise UnusableResult(f"The `{name}` of a Status must be a list of node names, not {names!r:.60}.")
    return Members(**{name: tuple(sorted(names)) for name, names in lists.items()})


def _digest(value: Any) -> str:
    """Values may be large or secret. A collision can only hide a violation."""
    try:
        data = msgspec.json.encode(msgspec.to_builtins(value, str_keys=True, order="sorted"))
    except TypeError:
        raise UnusableResult(f"A hash or an entry's value must be bytes or JSON data, not {value!r:.60}.") from None
    return blake2b(data, digest_size=4).hexdigest()


def _to_entries(rows: Any) -> list[Entry]:
    try:
        triples = msgspec.convert(rows, list[tuple[int, int, Any]])
    except msgspec.ValidationError:
        expected = "a list of (index, term, value) with integer indexes and terms"
        raise UnusableResult(f"log_entries() must return {expected}, not {rows!r:.60}.") from None
    return [Entry(index, term, None if value is None else _digest(value)) for index, term, value in triples]


def _without_leftovers(entries: list[Entry], applied: int) -> list[Entry]:
    """Drops the entries before a gap. They may be what was left of an earlier log when a snapshot was installed."""
    gaps = [at for at in range(1, len(entries)) if entries[at].position != entries[at - 1].position + 1]
    return entries[max(gaps, default=0) :] if entries and entries[-1].position >= applied else []
