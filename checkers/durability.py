"""Compares the data after a crash of all nodes with what was acknowledged or read before it, at any isolation level.

A level without real time may order a read before any write, so its checker passes a store that has lost everything. But
an old snapshot ends and a loss does not. A key is therefore *kept* once the latest read through some node has all its
data, and *lost* only if it has been read in vain for the time that the system has to converge. A node that
lacks a kept key for that long has not converged.

A level may also let updates vanish without any crash: as lost updates, or as blind writes that are ordered against real
time. A key that this could explain is neither kept nor lost. Nor is one that has changed, if its type is unknown here.
The checkers of other workloads know real time, and find their losses themselves.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

import numpy as np

from raftstorm.checkers.checker import Checker
from raftstorm.checkers.consistency import ReadConsistency
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value, when
from raftstorm.checkers.invariants.bank import Bank, change_of
from raftstorm.checkers.invariants.claims import SingleOwner
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.invariants.subset_sum import Undecided, find_subset
from raftstorm.checkers.isolation_levels import canonical_model, forbidden
from raftstorm.checkers.operations.canonical_json import canonical, comparable
from raftstorm.checkers.operations.key_access import Key, is_own_full_read, written_keys
from raftstorm.checkers.operations.operation import PENDING, READS, REGISTER_UPDATES, Operation
from raftstorm.checkers.operations.operation_columns import Operations
from raftstorm.checkers.operations.selection import position_of_index, select
from raftstorm.checkers.operations.transaction_conditions import without_conditions
from raftstorm.checkers.promises import CATALOGUE, CONVERGENCE, DURABILITY, UNCLEAR
from raftstorm.checkers.transactions import ListAppend, RwRegister
from raftstorm.checkers.verdict import Result

STRONG_READS: Final = (None, "linearizable", "lease")
_TOO_EARLY: Final = "It was not read for long enough to rule out an old snapshot"


class Access(NamedTuple):
    """An operation, or one step of a transaction."""

    op: Operation
    f: str
    value: Any


class Doubt(NamedTuple):
    """What a read lacks. If it `is_loss`, only an old snapshot or the crash can explain that."""

    lacks: str
    evidence: Sequence[Access]
    is_loss: bool


@dataclass
class KeyRecord:
    updates: list[Access] = field(default_factory=list)
    reads: list[Access] = field(default_factory=list)
    """Like `updates`, these precede the crash."""
    later: list[Access] = field(default_factory=list)
    """The reads after the crash, until the key `is_rewritten`."""
    is_rewritten: bool = False

    @property
    def waited_s(self) -> float:
        return (self.later[-1].op.invoke.time - self.later[0].op.invoke.time) / 1e9

    def latest(self, node: str) -> tuple[Access, float]:
        """Returns the latest read through a node, and by how many seconds it followed the first through any."""
        read = next(each for each in reversed(self.later) if each.op.node == node)
        return read, (read.op.invoke.time - self.later[0].op.invoke.time) / 1e9


class Durability:
    """Follows the operations of the workload that has these checkers. `limit_s` is how old a snapshot may be."""

    def __init__(self, checkers: Sequence[Checker], limit_s: float) -> None:
        graded = next(
            (each for each in checkers if isinstance(each, ListAppend | RwRegister | Bank | SingleOwner)), None
        )
        self._graded, self.has_level, self.limit_s = graded, graded is not None, limit_s
        self._forbidden = forbidden(canonical_model((graded and graded.expected) or "strict-serializable"))
        self._has_registers = any(isinstance(each, ReadConsistency) for each in checkers)
        self.keys: dict[Key, KeyRecord] = defaultdict(KeyRecord)

    def observe(self, op: Operation, *, is_after_crash: bool) -> None:
        for key, is_read, access in _accesses(op):
            record = self.keys[key]
            if not is_after_crash:
                (record.reads if is_read else record.updates).append(access)
            elif is_read and not record.is_rewritten:
                record.later.append(access)
            else:
                record.is_rewritten = True

    def observe_all(self, operations: Sequence[Operation], crash: int) -> None:
        """Observes a finished run, whose crash is the event with this index."""
        position = position_of_index(operations, crash)
        before, after = operations[:position], operations[position:]
        has_weak_reads = bool(select(after, lambda op: op.invoke.read not in STRONG_READS))
        if self._has_registers and not self.has_level and not has_weak_reads:  # `_of_any_type` judges every read
            before = _last_states(Operations.of(before))
        for op in before:
            self.observe(op, is_after_crash=False)
        for op in after:
            self.observe(op, is_after_crash=True)

    def doubts(self) -> dict[Key, Doubt]:
        """Returns the keys that were read after the crash and are not kept."""
        by_key = {key: self._latest_doubts(record).values() for key, record in self.keys.items()}
        return {key: doubt for key, own in by_key.items() if all(own) and (doubt := next(iter(own), None))}

    def unsettled(self, nodes: Collection[str]) -> Iterator[Key]:
        """Yields the keys of which all nodes, or one of these, may still be serving an old snapshot."""
        for key, record in self.keys.items():
            doubts = {} if record.is_rewritten else self._latest_doubts(record)
            is_awaited = any(doubts.get(node) and record.latest(node)[1] < self.limit_s for node in nodes)
            if is_awaited or (doubts and all(doubts.values()) and record.waited_s < self.limit_s):
                yield key

    def unread(self, nodes: Collection[str]) -> Iterator[tuple[Key, str]]:
        """Yields each key with those of the nodes that its reads after the crash have missed."""
        for key, record in self.keys.items():
            if self.has_level and record.updates and record.later and not record.is_rewritten:
                yield from ((key, node) for node in nodes if all(each.op.node != node for each in record.later))

    def of_nodes(self, nodes: Collection[str]) -> Result | None:
        """Returns None unless one of these nodes lacks data that another has kept."""
        findings, unknown = Findings(), None
        for key, record in self.keys.items() if self.has_level else ():
            doubts = self._latest_doubts(record)
            for node in nodes if not all(doubts.values()) else ():
                if (doubt := doubts.get(node)) and doubt.is_loss:
                    read, waited_s = record.latest(node)
                    text = f"after all nodes had crashed, {key} was {value(read.value)} on {node}, {doubt.lacks}"
                    if waited_s >= self.limit_s:
                        text += f". It had been read again for {waited_s:.0f} s, and another node had it all"
                        operations = [each.op for each in (*doubt.evidence, read)]
                        findings.report("diverged", text, *operations, key=key, promise=CONVERGENCE, node=node)
                    elif not record.is_rewritten:
                        unknown = unknown or f"{text}. {_TOO_EARLY}"
        sentence = CATALOGUE[CONVERGENCE].sentence
        result = findings.result(CONVERGENCE, sentence, operations=0, unknown=unknown, limit_s=self.limit_s)
        return result if findings or unknown else None

    def result(self) -> Result | None:
        """Returns None if no key is in doubt."""
        findings, unknown, unclear, doubts = Findings(), None, None, self.doubts()
        for key, doubt in doubts.items():
            record = self.keys[key]
            read = record.later[-1]
            text = f"after all nodes had crashed, {key} was {value(read.value)} {at(read.op.done_ns)}, {doubt.lacks}"
            if not doubt.is_loss:
                unclear = unclear or text
            elif record.waited_s < self.limit_s:
                unknown = unknown or f"{text}. {_TOO_EARLY}"
            else:
                text += f". It had been read again for {record.waited_s:.0f} s"
                operations = [each.op for each in (*doubt.evidence, read)]
                findings.report("lost-write", text, *operations, key=key, promise=DURABILITY, only_after_restart=True)
        result = findings.result(DURABILITY, CATALOGUE[DURABILITY].sentence, operations=0, unknown=unknown)
        result.details[UNCLEAR] = unclear
        return result if doubts else None

    def _latest_doubts(self, record: KeyRecord) -> dict[str | None, Doubt | None]:
        """Judges the latest read through each node, the newest first."""
        latest: dict[str | None, Access] = {}
        for read in reversed(record.later if record.updates else []):
            latest.setdefault(read.op.node, read)
        return {node: self._doubt(record, read) for node, read in latest.items()}

    def _doubt(self, record: KeyRecord, read: Access) -> Doubt | None:
        if isinstance(self._graded, Bank) and self._graded.initial:
            return self._of_balances(record, read, self._graded.initial)
        if isinstance(self._graded, ListAppend | SingleOwner):
            return self._of_elements(record, read)
        if isinstance(self._graded, RwRegister):
            return self._of_register(record, read, is_ordered="G0-realtime" in self._forbidden)
        if self._has_registers and read.op.invoke.read not in STRONG_READS:
            return self._of_register(record, read, is_ordered=read.op.invoke.read != "eventual")
        return _of_any_type(record, read)

    def _committed_reads(self, record: KeyRecord) -> Sequence[Access]:
        return record.reads if "G1" in self._forbidden else ()

    def _of_elements(self, record: KeyRecord, read: Access) -> Doubt | None:
        shown, additions = _elements(read), record.updates
        missing = [each for each in additions if canonical(each.value) not in shown]
        seen = set().union(*map(_elements, self._committed_reads(record) if missing else ()))
        missing = [each for each in missing if each.op.outcome is EventType.OK or canonical(each.value) in seen]
        if not missing:
            return None
        # A lost update needs an addition that overwrote it, and would have been missing before the crash too.
        overwritten = max((each.op.returned for each in additions if canonical(each.value) in shown), default=-1)
        before = set().union(*map(_elements, record.reads[-1:]))
        lost = [each for each in missing if each.op.invoked > overwritten or canonical(each.value) in before]
        return _lacks((lost or missing)[0], is_loss=bool(lost) or "lost-update" in self._forbidden)

    def _of_register(self, record: KeyRecord, read: Access, *, is_ordered: bool) -> Doubt | None:
        first_read = {canonical(each.value): each.op.returned for each in reversed(self._committed_reads(record))}
        done = [(min(w.op.returned, first_read.get(canonical(w.value), PENDING)), w) for w in record.updates]
        written = max((index for index, write in done if write.value == read.value), default=-1)
        newer = {canonical(w.value): w for index, w in done if index < PENDING and w.op.invoked > written}
        if not newer:
            return None
        # Real time orders two writes only at some levels. At the others, reads must have shown their order.
        seen = [each for each in record.reads if each.value == read.value or canonical(each.value) in newer]
        if seen and seen[-1].value != read.value:
            return _lacks(newer[canonical(seen[-1].value)], seen[-1], is_loss=True)
        readers = {each.op.invoked for each in seen if each.value == read.value}
        successors = [write for write in newer.values() if write.op.invoked in readers]
        return _lacks((successors or [*newer.values()])[-1], is_loss=is_ordered or bool(successors) or written < 0)

    def _of_balances(self, record: KeyRecord, read: Access, initial: Mapping[str, int]) -> Doubt | None:
        transfers, before = _Transfers(record.updates, initial), record.reads[-1:]
        try:
            was_complete = any(transfers.lead_to(each.value) for each in before)
            must_stay = before if was_complete and self._committed_reads(record) else []
            if transfers.lead_to(read.value) and all(transfers.lead_to(read.value, each.value) for each in must_stay):
                return None
            # A lost update would have been missing before the crash too, and nearly always changes the total.
            is_changed = sum(read.value.values()) == sum(initial.values()) and any(
                e.value != read.value for e in before
            )
            is_loss = was_complete or is_changed or "lost-update" in self._forbidden or transfers.end_early(read.value)
        except (Undecided, TypeError, LookupError):  # the bank's checker reports a read that has no balances
            return Doubt("which could not be compared with the transfers", before, is_loss=False)
        return Doubt("without transfers that were acknowledged or read before", before, is_loss)


class _Transfers:
    def __init__(self, updates: Sequence[Access], initial: Mapping[str, int]) -> None:
        changes = [(each.op, change) for each in updates if (change := change_of(each.op))]
        self._indeterminate = [change for op, change in changes if op.outcome is EventType.INFO]
        self._acknowledged = sorted((each for each in changes if each[0].outcome is EventType.OK), key=lambda e: e[1])
        self._accounts, self._balances = [*initial], {**initial}
        for _, change in self._acknowledged:
            change.add_to(self._balances)

    def lead_to(self, new: Mapping[str, int], old: Mapping[str, int] | None = None) -> bool:
        """Returns whether indeterminate transfers explain the difference, by default from the acknowledged ones."""
        left = {account: new[account] - (old or self._balances).get(account, 0) for account in self._accounts}
        return find_subset({name: amount for name, amount in left.items() if amount}, self._indeterminate) is not None

    def end_early(self, balances: Mapping[str, int]) -> bool:
        """Returns whether just the last transfers are missing, of which no other can have overwritten one."""
        older, earlier = {**self._balances}, [*self._acknowledged]
        while earlier:
            first_missing, change = earlier.pop()
            change.take_from(older)
            if self.lead_to(balances, older):
                return all(op.returned < first_missing.invoked for op, _ in earlier)
        return False


def _of_any_type(record: KeyRecord, read: Access) -> Doubt | None:
    before = next((each for each in reversed(record.reads) if each.f == read.f), None)
    if before is None or any(before.op.invoked < each.op.returned < PENDING for each in record.updates):
        return None
    is_current = before.op.invoke.final or before.op.invoke.read in STRONG_READS
    is_changed = is_current and comparable(before.value) != comparable(read.value)
    return Doubt(f"and {value(before.value)} before", [before], is_loss=False) if is_changed else None


def _last_states(table: Operations) -> Sequence[Operation]:
    """Returns the few operations of each key that `_of_any_type` needs, which spares a long run the others.

    These are the last read, and the updates that returned after it began. The first update shows that there was one,
    and together with the first read it keeps the keys in their order."""
    if len(table.functions().intersection(READS)) != 1 or not table.functions() <= {*READS, *REGISTER_UPDATES}:
        return table
    reads = table.select(lambda op: any(is_read for _, is_read, _ in _accesses(op)))
    updates = table.select(lambda op: any(not is_read for _, is_read, _ in _accesses(op)))
    last_reads = reads.last_of_each_key()
    last_read = np.full(len(table.keys), PENDING)
    last_read[last_reads.key] = last_reads.invoked
    late_updates = updates.invoked[updates.returned > last_read[updates.key]]
    first = [each.invoked[np.unique(each.key, return_index=True)[1]] for each in (reads, updates)]
    return table.where(np.isin(table.invoked, np.concatenate([last_reads.invoked, late_updates, *first])))


def _lacks(update: Access, *reads: Access, is_loss: bool) -> Doubt:
    how = "had written" if update.op.outcome is EventType.OK else "had sent"
    text = f"without {value(update.value)}, which process {update.op.process} {how} {when(update.op)}"
    return Doubt(
        text if update.op.outcome is EventType.OK else f"{text} and a read had shown", [update, *reads], is_loss
    )


def _elements(read: Access) -> set[Any]:
    return {*map(canonical, read.value if isinstance(read.value, list | tuple) else [read.value])}


def _accesses(op: Operation) -> Iterator[tuple[Key, bool, Access]]:
    """Yields the updates that may have happened, and the reads (True) of a whole key that follow no own write."""
    is_ok, written = op.outcome is EventType.OK, set()
    if op.outcome is EventType.FAIL:
        return
    if op.f == "txn":
        for f, key, argument in without_conditions(op.value):
            if f != "r":
                written.add(str(key))
            if f != "r" or (is_ok and str(key) not in written):
                yield str(key), f == "r", Access(op, f, argument)
    elif op.f in READS or is_own_full_read(op.invoke):
        yield from [(op.key, True, Access(op, op.f, op.value))] if is_ok else ()
    elif written_keys(op.completion or op.invoke):
        yield op.key, False, Access(op, op.f, op.invoke.value[1] if op.f == "cas" else op.invoke.value)
