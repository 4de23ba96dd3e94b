"""Checks that transfers conserve money and that every read of all accounts is a snapshot.

Every read must have a number for each account, the same total, and no negative balance (unless `negative_allowed`). The
total is given, or taken from the initial balances or the first read.

If the initial balances are known and reads are linearizable, each read must also reflect every transfer acknowledged
before it began, plus some subset of the concurrent and indeterminate ones. Finding that subset is NP-complete
(subset_sum.py), so the search is bounded; if it gives up, the verdict is unknown.

Weaker isolation levels allow some of these findings; ANOMALIES says which.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import MAX_LISTED, Findings, listing
from raftstorm.checkers.invariants.subset_sum import Balances, Change, IndeterminateTransfers, Undecided
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "Money is conserved: every read is a snapshot of all accounts."
MAX_UNDECIDED: Final = 20
"""After this many undecided reads of one bank, no more searches are made."""
ANOMALIES: Final = {"negative-balance": "lost-update", "wrong-total": "G-single", "no-snapshot": "G-single-realtime"}
"""The mildest isolation anomaly that explains each finding. An overdraft needs a transfer that updates an account after
checking an outdated balance. A wrong total needs that, or read skew. A stale read explains missing transfers."""


@dataclass(frozen=True)
class Bank:
    """Checks a bank with the given `total` or `initial` balances. If `linearizable`, reads must not be stale.

    If an isolation level is `expected`, the findings that it allows do not make the result invalid.
    """

    total: int | None = None
    initial: Mapping[str, int] | None = None
    negative_allowed: bool = False
    linearizable: bool = True
    name: str = "bank"
    expected: str | None = None

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings = Findings(self.expected, ANOMALIES, unchecked=() if self.linearizable else ["no-snapshot"])
        tally = Counter[str]()
        for key, operations in by_key(recording.history.operations).items():
            _BankCheck(self, key, findings, tally).check(operations, budget)
        return findings.result(
            self.name,
            GUARANTEE,
            operations=tally["reads"],
            unknown=_unknown_reason(tally, findings),
            **{name: tally[name] for name in ("reads", "transfers", "snapshots_explained", "snapshots_undecided")},
        )


def _unknown_reason(tally: Counter[str], findings: Findings) -> str | None:
    if not tally["reads"]:
        return "no bank was read"
    if (count := tally["snapshots_undecided"]) and "no-snapshot" not in findings.allowed:
        return f"the search for transfers that explain the balances gave up on {count:,} reads"
    return None


class _Checkpoint(NamedTuple):
    """The state of `_Transfers` when a read began."""

    settled: Balances
    in_flight: list[Operation]
    invoked_count: int


class _Transfers:
    """The transfers up to the current event of a replay of the history."""

    def __init__(self) -> None:
        self.indeterminate = IndeterminateTransfers()
        # The other fields cover only the transfers that succeed.
        self._invoked: list[Operation] = []
        self._in_flight: dict[int, Operation] = {}
        self._settled: Balances = {}
        """The net effect of the completed transfers."""

    def observe(self, transfer: Operation, *, is_completion: bool) -> None:
        change = change_of(transfer)
        if change is None:
            return
        if transfer.outcome is EventType.INFO:
            self.indeterminate.add(change)
        elif is_completion:
            del self._in_flight[transfer.invoked]
            change.add_to(self._settled)
        else:
            self._in_flight[transfer.invoked] = transfer
            self._invoked.append(transfer)

    def checkpoint(self) -> _Checkpoint:
        return _Checkpoint(dict(self._settled), list(self._in_flight.values()), len(self._invoked))

    def active_since(self, checkpoint: _Checkpoint) -> list[Operation]:
        return [*checkpoint.in_flight, *self._invoked[checkpoint.invoked_count :]]


class _BankCheck:
    """The checker state for a single bank."""

    def __init__(self, rules: Bank, key: str | None, findings: Findings, tally: Counter[str]) -> None:
        self._rules = rules
        self._key = key
        self._findings = findings
        self._tally = tally
        self._first_read: Operation | None = None
        """The first valid read, which defines the accounts and the total if they are not given."""
        self._transfers = _Transfers()
        self._explaining = rules.initial is not None and rules.linearizable
        """True while we still search for the transfers that explain each read."""
        self._undecided = 0

    def check(self, operations: Sequence[Operation], budget: Budget) -> None:
        for number, (read, start) in enumerate(self._replay(operations)):
            if number % 256 == 0:
                budget.spend()
            self._tally["reads"] += 1
            is_valid = self._check_read(read)
            if is_valid and self._first_read is None:
                self._first_read = read
            if is_valid and self._explaining:
                self._explain(read, start.settled, self._transfers.active_since(start))
        self._tally["transfers"] += sum(op.f == "transfer" and op.outcome is EventType.OK for op in operations)

    def _replay(self, operations: Sequence[Operation]) -> Iterator[tuple[Operation, _Checkpoint]]:
        """Feeds the transfers to `self._transfers` in event order, and yields each successful read as it completes."""
        by_event = {op.invoked: op for op in operations if op.outcome is not EventType.FAIL}
        by_event |= {op.returned: op for op in operations if op.outcome is EventType.OK}
        read_starts: dict[int, _Checkpoint] = {}
        for index in sorted(by_event):
            op = by_event[index]
            if op.f == "transfer":
                self._transfers.observe(op, is_completion=index == op.returned)
            elif op.f == "read" and op.outcome is EventType.OK:
                if index == op.invoked:
                    read_starts[op.invoked] = self._transfers.checkpoint()
                else:
                    yield op, read_starts.pop(op.invoked)

    def _check_read(self, read: Operation) -> bool:
        """Returns True if a read's accounts, total and signs are right, and otherwise reports it."""
        correct = True
        for kind, problem, others in self._violations(read):
            correct = False
            text = f"process {read.process} read {value(read.value)} {at(read.done_ns)}: {problem}"
            self._findings.report(kind, text, *others, read, key=self._key)
            if kind not in self._findings.allowed:
                break  # one violation per read is enough
        return correct

    def _violations(self, read: Operation) -> Iterator[tuple[str, str, list[Operation]]]:
        """Yields the kind and the text of each finding about a read, with any earlier read that it contradicts."""
        balances = read.value
        if not isinstance(balances, dict) or not all(type(balance) in (int, float) for balance in balances.values()):
            yield "not-balances", "not a number for every account", []
            return

        reference: Mapping[str, int] = balances
        shown_by = []
        if self._rules.initial is not None:
            reference = self._rules.initial
        elif self._first_read is not None:
            reference, shown_by = self._first_read.value, [self._first_read]
        if differing_accounts := sorted(balances.keys() ^ reference.keys()):
            yield "other-accounts", f"missing or unexpected accounts: {listing(differing_accounts)}", shown_by

        total = sum(balances.values())
        if self._rules.total is None:
            if total != sum(reference.values()):
                yield "wrong-total", f"{total:,} in total instead of {sum(reference.values()):,}", shown_by
        elif total != self._rules.total:
            yield "wrong-total", f"{total:,} in total instead of {self._rules.total:,}", []

        overdrawn = [account for account, balance in balances.items() if balance < 0]
        if overdrawn and not self._rules.negative_allowed:
            yield "negative-balance", f"below zero: {listing(overdrawn)}", []

    def _explain(self, read: Operation, settled: Balances, concurrent: Sequence[Operation]) -> None:
        """Searches for the concurrent and indeterminate transfers that account for a read's balances."""
        assert self._rules.initial is not None
        assumed = self._transfers.indeterminate.sum  # the indeterminate transfers that explained earlier reads
        unexplained = {}
        for account, initial in self._rules.initial.items():
            difference = read.value[account] - initial - settled.get(account, 0) - assumed.get(account, 0)
            if difference:
                unexplained[account] = difference
        changes = [change for op in concurrent if (change := change_of(op)) is not None]
        try:
            explained = self._transfers.indeterminate.explain(unexplained, changes)
        except Undecided:
            self._undecided += 1
            self._tally["snapshots_undecided"] += 1
            self._explaining = self._undecided < MAX_UNDECIDED
            return
        if explained:
            self._tally["snapshots_explained"] += 1
        else:
            self._explaining = False  # later reads would repeat this anomaly
            self._report_no_snapshot(read, concurrent)

    def _report_no_snapshot(self, read: Operation, concurrent: Sequence[Operation]) -> None:
        text = (
            f"process {read.process} read {value(read.value)} {at(read.done_ns)}: given all transfers "
            f"acknowledged before it began, no choice among the {len(concurrent):,} in flight and the "
            f"{len(self._transfers.indeterminate):,} indeterminate ones gives these balances"
        )
        listed = concurrent if len(concurrent) < MAX_LISTED else ()
        self._findings.report("no-snapshot", text, read, *listed, key=self._key)


def change_of(op: Operation) -> Change | None:
    """Returns the effect of a transfer, or None if it has none."""
    what: Mapping[str, Any] = op.invoke.value
    source, target, amount = str(what["from"]), str(what["to"]), what["amount"]
    if source == target or not amount:
        return None
    return Change(op.invoked, source, target, amount) if amount > 0 else Change(op.invoked, target, source, -amount)
