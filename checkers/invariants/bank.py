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


class _ReadStart(NamedTuple):
    """The state of the successful transfers when a read began."""

    settled: Balances
    """The net effect of those that had completed."""
    in_flight: list[Operation]
    invoked_count: int
    """How many had been invoked."""


class _BankCheck:
    """The checker state for a single bank."""

    def __init__(self, rules: Bank, key: str | None, findings: Findings, tally: Counter[str]) -> None:
        self._rules = rules
        self._key = key
        self._findings = findings
        self._tally = tally
        self._first: Operation | None = None
        """The first valid read, which defines the accounts and the total if they are not given."""
        self._indeterminate = IndeterminateTransfers()
        self._explaining = rules.initial is not None and rules.linearizable
        """True while we still search for the transfers that explain each read."""
        self._undecided = 0

    def check(self, operations: Sequence[Operation], budget: Budget) -> None:
        for number, (read, at_start, successful) in enumerate(_reads(operations, self._indeterminate)):
            if number % 256 == 0:
                budget.spend()
            self._tally["reads"] += 1
            if self._check_read(read) and self._explaining:
                concurrent = [*at_start.in_flight, *successful[at_start.invoked_count :]]
                self._explain(read, at_start.settled, concurrent)
        self._tally["transfers"] += sum(op.f == "transfer" and op.outcome is EventType.OK for op in operations)

    def _check_read(self, read: Operation) -> bool:
        """Returns True if a read's accounts, total and signs are right, and otherwise reports it."""
        correct = True
        for kind, problem, others in self._violations(read):
            correct = False
            text = f"process {read.process} read {value(read.value)} {at(read.done_ns)}: {problem}"
            self._findings.report(kind, text, *others, read, key=self._key)
            if kind not in self._findings.allowed:
                break
        if correct:
            self._first = self._first or read
        return correct

    def _violations(self, read: Operation) -> Iterator[tuple[str, str, list[Operation]]]:
        """Yields the kind and the text of each finding about a read, with the other operations that show it."""
        balances, first, rules = read.value, self._first, self._rules
        if not isinstance(balances, dict) or not all(type(one) in (int, float) for one in balances.values()):
            yield "not-balances", "not a number for every account", []
            return
        first_read = [first] if first is not None else []  # it is evidence only for what the rules leave open
        expected = rules.initial
        if expected is None:
            expected = balances if first is None else first.value
        if differing_accounts := sorted(balances.keys() ^ expected.keys()):
            problem = f"missing or unexpected accounts: {listing(differing_accounts)}"
            yield "other-accounts", problem, first_read if rules.initial is None else []
        total = rules.total if rules.total is not None else sum(expected.values())
        if sum(balances.values()) != total:
            problem = f"{sum(balances.values()):,} in total instead of {total:,}"
            yield "wrong-total", problem, first_read if rules.total is None and rules.initial is None else []
        below = [account for account, balance in balances.items() if balance < 0]
        if below and not rules.negative_allowed:
            yield "negative-balance", f"below zero: {listing(below)}", []

    def _explain(self, read: Operation, settled: Balances, concurrent: Sequence[Operation]) -> None:
        """Searches for the concurrent and indeterminate transfers that account for a read's balances."""
        assert self._rules.initial is not None
        taken = self._indeterminate.sum  # the effect of the indeterminate transfers that explained earlier reads
        unexplained = {  # for each account, the part of its balance that no known transfer accounts for
            account: rest
            for account, initial in self._rules.initial.items()
            if (rest := read.value[account] - initial - settled.get(account, 0) - taken.get(account, 0))
        }
        changes = [change for op in concurrent if (change := change_of(op)) is not None]
        try:
            explained = self._indeterminate.explain(unexplained, changes)
        except Undecided:
            self._undecided += 1
            self._tally["snapshots_undecided"] += 1
            self._explaining = self._undecided < MAX_UNDECIDED
            return
        if explained:
            self._tally["snapshots_explained"] += 1
        else:
            self._explaining = False  # later reads would repeat this anomaly
            self._no_snapshot(read, concurrent)

    def _no_snapshot(self, read: Operation, concurrent: Sequence[Operation]) -> None:
        text = (
            f"process {read.process} read {value(read.value)} {at(read.done_ns)}: given all transfers "
            f"acknowledged before it began, no choice among the {len(concurrent):,} in flight and the "
            f"{len(self._indeterminate):,} indeterminate ones gives these balances"
        )
        self._findings.report(
            "no-snapshot", text, read, *(concurrent if len(concurrent) < MAX_LISTED else ()), key=self._key
        )


def _reads(
    operations: Sequence[Operation], indeterminate: IndeterminateTransfers
) -> Iterator[tuple[Operation, _ReadStart, list[Operation]]]:
    """Yields successful reads in completion order, each with the state when it began and the successful transfers
    invoked so far. Adds indeterminate transfers to `indeterminate` along the way.
    """
    endpoints = [(op.invoked, False, op) for op in operations if op.outcome is not EventType.FAIL]
    endpoints += [(op.returned, True, op) for op in operations if op.outcome is EventType.OK]
    endpoints.sort(key=lambda endpoint: endpoint[0])
    settled: Balances = {}
    successful: list[Operation] = []
    in_flight: dict[int, Operation] = {}
    open_reads: dict[int, _ReadStart] = {}
    for _, completed, op in endpoints:
        if op.f == "transfer":
            change = change_of(op)
            if change is None:
                continue
            if op.outcome is EventType.INFO:
                indeterminate.add(change)
            elif completed:
                del in_flight[op.invoked]
                change.add_to(settled)
            else:
                in_flight[op.invoked] = op
                successful.append(op)
        elif op.f == "read" and completed:
            yield op, open_reads.pop(op.invoked), successful
        elif op.f == "read" and op.outcome is EventType.OK:
            open_reads[op.invoked] = _ReadStart(dict(settled), list(in_flight.values()), len(successful))


def change_of(op: Operation) -> Change | None:
    """Returns the effect of a transfer, or None if it has none."""
    what: Mapping[str, Any] = op.invoke.value
    source, target, amount = str(what["from"]), str(what["to"]), what["amount"]
    if source == target or not amount:
        return None
    return Change(op.invoked, source, target, amount) if amount > 0 else Change(op.invoked, target, source, -amount)
