"""Raft's five safety properties (paper, figure 3), checked while the nodes run.

Each check is made where something happens, against everything that ever happened on any node. So a violation is found
at the step that causes it, and the cost of a step does not grow with the run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from hashlib import blake2b
from math import inf
from struct import Struct
from typing import Any, Final, NamedTuple

from raftstorm.checkers.raft.catalog import APPLICATION, describe_violation, not_applicable
from raftstorm.harness.simulation.interface import (
    COMMAND,
    LEADER,
    ApplicationChecker,
    Clocks,
    Committed,
    Entry,
    Implementation,
    Node,
    RaftState,
    Ready,
    Snapshot,
)
from raftstorm.harness.simulation.rules import Rules
from raftstorm.harness.simulation.rules.required_responses import RequiredResponseChecker

COMPLETE: Final = "leaders-are-complete"
NEWEST: Final = 64
"""The number of entries among which a skipped one is searched for."""


_position: Final = Struct("<QQB").pack


class Violation(AssertionError):
    """Unwinds the simulation after a safety violation. It is a finding, not a harness error."""


class ViolationReport(NamedTuple):
    rule: str
    """The invariant's id."""
    text: str
    details: dict[str, Any]
    """The nodes, terms and indexes involved."""


Notice = Callable[[ViolationReport], object]


class Safety:
    """Receives all observations of a cluster and reports violations of the applicable invariants.

    `found` is called at a fatal violation, and `notice` once for each invariant with a non-fatal one. `running` returns
    the state and clocks of the running nodes. `fastest` is the rate of the fastest clock.
    """

    def __init__(
        self,
        implementation: Implementation,
        now: Callable[[], int],
        found: Callable[[], object] = lambda: None,
        running: Callable[[], Iterable[tuple[RaftState, Clocks]]] = tuple,
        fastest: float = 1.0,
    ) -> None:
        self.not_applicable = not_applicable(implementation.features)
        self.fastest_clock = fastest
        self.application: ApplicationChecker | None = None
        self._summarize = implementation.codec.summarize
        self._is_application = APPLICATION in implementation.features
        self._now = now
        self._found = found
        self._running = running
        self.violation: ViolationReport | None = None
        """The first violation: anything after it proves nothing."""
        self.notice: Notice = lambda found: None
        self.tolerate: Callable[[ViolationReport], bool] = lambda hazard: False
        """Decides whether the run continues after a violation that has done no harm yet."""
        self._noticed: set[str] = set()
        self.leaders: dict[int, str] = {}
        self.committed: list[Committed] = []
        """The committed log. Entry i is at position i - 1."""
        self.rules = Rules(implementation, self.fail, self.note, now, self.committed, self._hazard)
        self.requests = RequiredResponseChecker(self.note)
        self.steps = 0
        """The number of node inputs that have been checked."""
        self.step: tuple[str, int] | None = None
        """The node that is handling an input, and the number of that input."""
        self.violated_in: dict[str, tuple[str, int] | None] = {}
        """The `step` in which each invariant was first violated."""
        self.loaded_snapshots: dict[str, int] = {}
        """For each node, the index of the snapshot from which its state derives, or 0."""
        self.transfer_elections: set[tuple[str, int]] = set()
        """The candidate and term of each election that a leadership transfer started."""
        self.transfers: dict[str, tuple[int, float]] = {}
        """The term and monotonic start time of each leader's last transfer."""
        self.sent: Counter[tuple[str, str]] = Counter()
        """The number of messages by sender and kind."""
        self.installed = 0
        """The number of snapshots that followers have installed."""
        self._entries: dict[tuple[int, int], tuple[int, int | None, bytes]] = {}
        """(index, term) -> kind, the previous entry's term, data."""
        self._hashes: dict[int, str] = {}
        self._checked: dict[str, int] = {}
        """For each node: the last index whose hash was compared."""
        self._led: dict[str, tuple[int, int, int]] = {}
        self._restored: Snapshot | None = None
        """The snapshot installed during the current step."""

    def on_receive(self, node: Node, sender: str, message: Any, clocks: Clocks, sent_at: int) -> None:
        summary = self._summarize(message)
        self.rules.on_receive(node.raft, sender, summary, clocks, sent_at)
        self.requests.on_receive(node, sender, summary, clocks)

    def on_persisted(self, raft: RaftState, number: int) -> None:
        self.rules.on_persisted(raft, number)

    def on_propose(self, positions: Sequence[tuple[int, int]]) -> None:
        if self.application is not None:
            self.application.on_propose(positions)

    def on_read(self, raft: RaftState, context: int) -> None:
        self.rules.on_read(raft, context)

    def on_lease_read(self, raft: RaftState, index: int, monotonic: float, wall: float) -> None:
        self.rules.on_lease_read(raft, index, monotonic, wall)

    def on_transfer(self, raft: RaftState, now: float) -> None:
        self.transfers[raft.id] = (raft.term, now)

    def on_apply(self, raft: RaftState, applied: int, entries: Sequence[Entry]) -> None:
        """Checks committed entries before the harness's state machine, which is at index `applied`, applies them."""
        for expected, entry in enumerate(entries, applied + 1):
            if entry.index != expected:
                rule = "every-entry-is-applied" if entry.index > expected else "commits-in-order"
                self.fail(
                    rule,
                    f"{raft.id} applies entry {entry.index} after entry {expected - 1}",
                    node=raft.id,
                    index=expected,
                )
            if self.written(entry.index, entry.term) != (entry.kind, entry.data):
                what = f"{raft.id} applies an entry {entry.index} of term {entry.term} that no node has stored"
                self.fail("logs-match", what, node=raft.id, index=entry.index, term=entry.term)

    def written(self, index: int, term: int) -> tuple[int, bytes] | None:
        """Returns the kind and data of an entry that a node has stored."""
        known = self._entries.get((index, term))
        return None if known is None else (known[0], known[2])

    def on_ready(self, raft: RaftState, ready: Ready) -> None:
        self.rules.on_ready(raft, ready)
        self.requests.on_ready(ready)
        if raft.role == LEADER:
            self._check_leader(raft, ready.entries)
        if ready.entries:
            self._log_matching(raft, ready.entries)
        for entry in ready.committed:
            self._check_commit(raft, entry)
        if ready.snapshot is not None:
            self.installed += 1
            self._restored = ready.snapshot
            self.loaded_snapshots[raft.id] = ready.snapshot.index
            index, term = ready.snapshot.index, ready.snapshot.term
            known = self.committed[index - 1].entry.term if index <= len(self.committed) else None
            if known != term:
                what = f"{raft.id} installs a snapshot that does not end with a committed entry"
                self.fail("snapshot-of-no-log", what, node=raft.id, index=index, term=term)

    def on_step(self, node: Node) -> None:
        """Runs the checks that follow every input."""
        self.steps += 1
        self.rules.on_step(node.raft)
        self.requests.on_step(node)
        if self._restored is not None:
            self._check_installed_state(node, self._restored)
            self._restored = None
        self.compare_state(node)

    def _check_installed_state(self, node: Node, snapshot: Snapshot) -> None:
        if node.replica.applied != snapshot.index or node.replica.snapshot_data() == snapshot.data:
            return
        # The same state can have several encodings, for example if they contain a timestamp.
        if self.application is None or not self.application.has_committed_state(node):
            name = node.raft.id
            what = (
                f"{name} has installed a snapshot up to entry {snapshot.index}, but its state differs from the snapshot"
            )
            self.fail("snapshots-replace-the-state", what, node=name, index=snapshot.index)

    def compare_state(self, node: Node) -> None:
        """Compares the node's running hash with those of other nodes at the same index."""
        index = node.replica.applied
        name = node.raft.id
        before = self._checked.get(name)
        if before == index:
            return
        self._checked[name] = index
        digest = node.replica.applied_hash
        known = self._hashes.setdefault(index, digest)
        if known != digest:
            self._report_divergence(node.raft.id, before, index, digest)

    def on_send(self, sender: str, to: str, message: Any) -> None:
        if self.application is not None:
            self.application.on_send(sender, message)
        message = self._summarize(message)
        self.sent[sender, message.kind] += 1
        self.rules.on_send(sender, to, message)
        if message.transfer:
            self.transfer_elections.add((sender, message.term))

    def _report_divergence(self, node: str, before: int | None, index: int, digest: str) -> None:
        """Reports a diverged state, naming the skipped entry if that explains the hash."""
        if before is not None and before < index <= len(self.committed):
            entries = [committed.entry for committed in self.committed[before:index]]
            for position, skipped in enumerate(entries[:NEWEST]):
                rest = entries[:position] + entries[position + 1 :]
                if running_hash(self._hashes[before], rest) == digest:
                    what = f"{node} has applied the log up to entry {index}, but skipped entry {skipped.index}"
                    self.fail("every-entry-is-applied", what, node=node, index=skipped.index, applied=index)
        self.fail(
            "same-state",
            f"{node} has applied different entries than other nodes up to entry {index}",
            node=node,
            index=index,
        )

    def on_bootstrap(self, entries: Sequence[Entry]) -> None:
        """Records the entries that are in every log from the beginning, although no leader has appended them."""
        for entry in entries:
            self._entries.setdefault((entry.index, entry.term), (entry.kind, None, entry.data))

    def on_start(self, raft: RaftState, recovered: Sequence[Entry] = (), lease_s: float = inf) -> None:
        self._checked.pop(raft.id, None)
        self.rules.on_start(raft, lease_s)
        if not self._is_application:
            self._forget_unpersisted_terms(raft)
        for entry in recovered:
            known = self._entries.get((entry.index, entry.term))
            if known is None or (known[0], known[2]) != (entry.kind, entry.data):
                what = f"{raft.id} restarts with an entry {entry.index} of term {entry.term} that "
                what += "no node had stored" if known is None else "differs from the one stored"
                self.fail("logs-match", what, node=raft.id, index=entry.index, term=entry.term)

    def on_snapshot(self, raft: RaftState, snapshot: Snapshot) -> None:
        """Checks a snapshot that the node has created and stored."""
        if self.application is not None:
            self.application.on_snapshot(raft.id, snapshot)
        self.rules.on_snapshot(raft, snapshot)

    def _forget_unpersisted_terms(self, raft: RaftState) -> None:
        """Forgets leadership of terms that a crashed node never persisted.

        A sole voter may lead before its term is durable, and such a term has had no effect."""
        for term in [term for term, leader in self.leaders.items() if leader == raft.id and term > raft.term]:
            del self.leaders[term]
            self._led.pop(raft.id, None)
            self.rules.forget_leader(term)
            self._entries = {key: entry for key, entry in self._entries.items() if key[1] != term}

    def _check_leader(self, raft: RaftState, entries: Sequence[Entry]) -> None:
        leader = self.leaders.get(raft.term)
        if leader is None:
            self.leaders[raft.term] = raft.id
            self._leader_completeness(raft)
            self._check_older_leases(raft)
        if leader not in (None, raft.id):
            what = f"{leader} and {raft.id} both lead term {raft.term}"
            self.fail("one-leader-a-term", what, node=raft.id, other=leader, term=raft.term)
        self._leader_append_only(raft, entries)

    def _check_older_leases(self, elected: RaftState) -> None:
        """Checks that no other node can still serve reads under a lease from an older term (Raft dissertation,
        6.4.1)."""
        for raft, clocks in self._running():
            if raft.role == LEADER and raft.term < elected.term:
                if raft.lease_read(clocks.monotonic, clocks.wall) is None:
                    continue
                what = f"{elected.id} leads term {elected.term}, and {raft.id} still has a lease of term {raft.term}"
                terms = {"term": raft.term, "other": elected.id, "other_term": elected.term}
                self.fail("lease-is-over-first", what, node=raft.id, **terms)

    def _leader_completeness(self, raft: RaftState) -> None:
        required = self._committed_before(raft.term)
        if raft.last_index < required:
            what = (
                f"{raft.id} leads term {raft.term} with a log up to entry {raft.last_index}, though entry "
                f"{required} is "
            )
            details = {"term": raft.term, "last_index": raft.last_index, "committed": required}
            self.fail(COMPLETE, f"{what}committed", node=raft.id, **details)
        if not required or raft.term_at(required) in (None, self.committed[required - 1].entry.term):
            return  # by log matching, all earlier entries agree too
        for index in range(max(raft.first_index, 1), required + 1):
            entry = self.committed[index - 1].entry
            if raft.term_at(index) != entry.term:
                what = (
                    f"{raft.id} leads term {raft.term} without entry {index} of term {entry.term}, which is committed"
                )
                self.fail(COMPLETE, what, node=raft.id, term=raft.term, index=index, entry_term=entry.term)

    def _committed_before(self, term: int) -> int:
        """Returns the last index committed by a leader of an earlier term."""
        for committed in reversed(self.committed):
            if committed.term < term:
                return committed.entry.index
        return 0

    def _leader_append_only(self, raft: RaftState, entries: Sequence[Entry]) -> None:
        term, last_index, last_term = self._led.get(raft.id, (0, 0, 0))
        if term == raft.term:
            kept = raft.last_index >= last_index and raft.term_at(last_index) in (None, last_term)
            kept = kept and (not entries or entries[0].index > last_index)
            if not kept:
                what = f"{raft.id} changed its log while it led term {term}"
                self.fail("leader-only-appends", what, node=raft.id, term=term, last_index=last_index)
        self._led[raft.id] = (raft.term, raft.last_index, raft.term_at(raft.last_index) or 0)

    def _log_matching(self, raft: RaftState, entries: Sequence[Entry]) -> None:
        previous = raft.term_at(entries[0].index - 1)
        for entry in entries:
            new = (entry.kind, previous, entry.data)
            known = self._entries.setdefault((entry.index, entry.term), new)
            same = known[0] == new[0] and known[2] == new[2] and (known[1] == new[1] or None in (known[1], new[1]))
            if not same:
                what = f"{raft.id} stores a different entry {entry.index} of term {entry.term} than other nodes"
                self.fail("logs-match", what, node=raft.id, index=entry.index, term=entry.term)
            if known[1] is None:
                self._entries[entry.index, entry.term] = new
            previous = entry.term

    def _check_commit(self, raft: RaftState, entry: Entry) -> None:
        if entry.index == len(self.committed) + 1:
            self.committed.append(Committed(entry, raft.term, self._now()))
            if self.application is not None:
                self.application.on_commit(entry, self._now())
        if entry.index > len(self.committed):
            what = f"{raft.id} commits entry {entry.index}, and nobody has committed entry {len(self.committed) + 1}"
            self.fail("commits-in-order", what, node=raft.id, index=entry.index, last=len(self.committed))
        known = self.committed[entry.index - 1].entry
        if known != entry:
            what = f"{raft.id} commits a different entry {entry.index} than other nodes"
            terms = {"term": raft.term, "entry_term": entry.term, "committed_term": known.term}
            self.fail("committed-for-good", what, node=raft.id, index=entry.index, **terms)

    def has_stored(self, index: int, holds: Callable[[bytes], bool]) -> bool:
        """Returns whether any node has stored a matching command at this index."""
        return any(
            details == index and kind == COMMAND and holds(data)
            for (details, _), (kind, _, data) in self._entries.items()
        )

    def note(self, rule: str, what: str, **details: Any) -> None:
        """Reports a violation and lets the run continue, so that its effect on clients becomes visible."""
        if rule not in self._noticed and rule not in self.not_applicable:
            self._noticed.add(rule)
            self.violated_in.setdefault(rule, self.step)
            self.notice(ViolationReport(rule, describe_violation(rule, what), details))

    def _hazard(self, rule: str, what: str, **details: Any) -> None:
        if rule in self.not_applicable:
            return
        self.violated_in.setdefault(rule, self.step)
        if not self.tolerate(ViolationReport(rule, describe_violation(rule, what), details)):
            self.fail(rule, what, **details)

    def fail(self, rule: str, what: str, **details: Any) -> None:
        """Reports a violation and ends the run, unless the invariant does not apply."""
        if rule in self.not_applicable:
            return
        text = describe_violation(rule, what)
        self.violated_in.setdefault(rule, self.step)
        self.violation = self.violation or ViolationReport(rule, text, details)
        self._found()
        raise Violation(text)


def running_hash(before: str, entries: Sequence[Entry]) -> str:
    """Extends a running hash as defined in docs/internals/trace-format.md."""
    running = bytes.fromhex(before)
    for entry in entries:
        position = _position(entry.term, entry.index, entry.kind)
        running = blake2b(running + position + entry.data, digest_size=len(running)).digest()
    return running.hex()
