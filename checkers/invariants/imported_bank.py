"""Checks a bank history from a file, whose initial balances may be unknown.

Transfers preserve the total, so all reads must agree on it. If the initial balances are given, or were read before the
first transfer, each read must also result from some subset of the transfers invoked by then (subset_sum.py). That is
what snapshot isolation guarantees, since it permits old states. The search is bounded, and proves nothing if it gives
up.

An account that a read does not list is empty: some systems delete such accounts.
"""

from __future__ import annotations

from bisect import bisect
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.checkers.checker import Budget, ModelMismatch, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.bank import change_of
from raftstorm.checkers.invariants.findings import MAX_LISTED, Findings, listing
from raftstorm.checkers.invariants.subset_sum import Balances, Undecided, find_subset
from raftstorm.checkers.operations.canonical_json import is_integer
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

MAX_TRANSFERS: Final = 200
"""With more transfers there is no search: some choice of them would explain nearly anything."""
MAX_STEPS: Final = 5_000


def accept_initial(initial: Any) -> None:
    """Raises ValueError unless the value is null, a total, or a balance for each account."""
    if initial is not None and not is_integer(initial) and _balances(initial) is None:
        raise ValueError('the total of all accounts, such as 100, or their balances, such as {"0": 100, "1": 0}')


@dataclass(frozen=True)
class BankFromFile:
    """Checks a bank whose `initial` value is the total, the balances, or None if unknown."""

    initial: Any = None
    negative_allowed: bool = False
    name: str = "bank"

    def check(self, recording: Recording, budget: Budget) -> Result:
        """Checks the recording.

        Raises ModelMismatch for an invalid transfer, or for a read that returns non-integer balances.
        """
        findings, tally = Findings(), Counter[str]()
        for key, operations in by_key(recording.history.operations).items():
            _BankCheck(self, key, findings, tally).check(operations, budget)
        below = "" if self.negative_allowed else " No account goes below zero."
        result = findings.result(
            self.name,
            f"Money is conserved: every read of all accounts has the same total.{below}",
            operations=tally["reads"],
            unknown=_unknown_reason(tally),
            **{name: tally[name] for name in ("reads", "transfers", "snapshots_explained", "snapshots_undecided")},
        )
        if unmatched := tally["unmatched"]:
            result.details["remark"] = (
                f"{unmatched:,} reads were not matched to transfers: there are too many to search."
            )
        return result


def _unknown_reason(tally: Counter[str]) -> str | None:
    if tally["transfers"] and not tally["reads"]:
        return "no bank was read"
    if tally["read_only_once"]:
        return "a bank was read only once, and its total is not known: give it with --initial"
    return None


class _BankCheck:
    """The checker state for a single bank."""

    def __init__(self, rules: BankFromFile, key: str | None, findings: Findings, tally: Counter[str]) -> None:
        self._rules, self._key, self._findings, self._tally = rules, key, findings, tally
        # The initial balances and the total are None until they are given or read.
        self._initial = _balances(rules.initial)
        self._total: int | None = None
        if self._initial is not None:
            self._total = sum(self._initial.values())
        elif is_integer(rules.initial):
            self._total = rules.initial
        self._initial_shown_by: Operation | None = None
        self._total_shown_by: Operation | None = None

    def check(self, operations: Sequence[Operation], budget: Budget) -> None:
        transfers = _validated_transfers(operations)
        reads = _validated_reads(operations)
        _reject_unlisted_accounts(reads, transfers)
        self._tally["transfers"] += sum(op.outcome is EventType.OK for op in transfers)
        self._tally["reads"] += len(reads)
        if len(reads) == 1 and self._total is None:
            self._tally["read_only_once"] += 1

        invocations = [op.invoked for op in transfers]
        for number, read in enumerate(reads):
            if number % 256 == 0:
                budget.spend()
            balances = _balances(read.value)
            if balances is None:
                self._report("not-balances", read, "not a number for every account")
            elif self._check_read(read, balances):
                count = bisect(invocations, read.returned)  # the transfers that were invoked before the read returned
                if count <= MAX_TRANSFERS:
                    self._explain(read, balances, transfers[:count])
                else:
                    self._count_undecided()

    def _count_undecided(self) -> None:
        self._tally["snapshots_undecided"] += 1
        if self._initial is not None:  # without the initial balances, no search would have been made anyway
            self._tally["unmatched"] += 1

    def _check_read(self, read: Operation, balances: Balances) -> bool:
        """Returns True if a read's total and signs are right, and otherwise reports it."""
        total = sum(balances.values())
        if self._total is None:
            self._total, self._total_shown_by = total, read
        if total != self._total:
            self._report("wrong-total", read, f"{total:,} in total instead of {self._total:,}", self._total_shown_by)
            return False
        below = [account for account, balance in balances.items() if balance < 0]
        if below and not self._rules.negative_allowed:
            self._report("negative-balance", read, f"below zero: {listing(below)}")
            return False
        return True

    def _explain(self, read: Operation, balances: Balances, transfers: Sequence[Operation]) -> None:
        """Checks that some subset of the transfers produces the balances."""
        if self._initial is None and not transfers:  # a read before the first transfer shows the initial balances
            self._initial, self._initial_shown_by = balances, read
        if self._initial is None:
            return
        try:
            explained = _can_produce(self._initial, balances, transfers)
        except Undecided:
            self._count_undecided()
            return
        if explained:
            self._tally["snapshots_explained"] += 1
        else:
            initial = value(self._initial)
            problem = f"no subset of the {len(transfers):,} transfers invoked by then produces that from {initial}"
            self._report("no-snapshot", read, problem, self._initial_shown_by, transfers)

    def _report(
        self,
        kind: str,
        read: Operation,
        problem: str,
        shown_by: Operation | None = None,
        transfers: Sequence[Operation] = (),
    ) -> None:
        """Reports, for example: process 1 read ...: 90 in total instead of 100, which process 2 had read at 1 s."""
        text = f"process {read.process} read {value(read.value)} {at(read.done_ns)}: {problem}"
        operations = [read]
        if shown_by is not None:
            text += f", which process {shown_by.process} had read {at(shown_by.done_ns)}"
            operations.append(shown_by)
        if len(transfers) < MAX_LISTED:
            operations += transfers
        self._findings.report(kind, text, *operations, key=self._key)


def _can_produce(initial: Balances, balances: Balances, transfers: Sequence[Operation]) -> bool:
    """Returns whether some subset of the transfers produces the balances. Raises Undecided if the search gives up."""
    changes = [change for op in transfers if (change := change_of(op)) is not None]
    moved = {account: balances.get(account, 0) - initial.get(account, 0) for account in initial | balances}
    return find_subset({account: amount for account, amount in moved.items() if amount}, changes, MAX_STEPS) is not None


def _validated_transfers(operations: Sequence[Operation]) -> list[Operation]:
    """Returns the transfers that may have taken effect. Raises ModelMismatch if any transfer is malformed."""
    transfers = [op for op in operations if op.f == "transfer"]
    for op in transfers:
        request = op.invoke.value
        has_fields = isinstance(request, dict) and {"from", "to", "amount"} <= request.keys()
        if not has_fields or not is_integer(request["amount"]):
            raise ModelMismatch(op.invoked, 'a transfer is {"from": account, "to": account, "amount": integer}')
    return [op for op in transfers if op.outcome is not EventType.FAIL]


def _validated_reads(operations: Sequence[Operation]) -> list[Operation]:
    """Returns the successful reads in order of completion. Raises ModelMismatch if any is malformed."""
    reads = [op for op in operations if op.f == "read" and op.outcome is EventType.OK]
    for op in reads:
        accounts = _by_account(op.value)
        if not isinstance(accounts, dict) or any(type(balance) is float for balance in accounts.values()):
            raise ModelMismatch(op.invoked, "a read of a bank must return an integer balance for each account")
    return sorted(reads, key=lambda op: op.returned)


def _reject_unlisted_accounts(reads: Sequence[Operation], transfers: Sequence[Operation]) -> None:
    """Raises ModelMismatch if reads list balances by position, and a transfer's account is not a position."""
    size = max((len(op.value) for op in reads if not isinstance(op.value, dict)), default=0)
    if size == 0:
        return
    positions = {str(position) for position in range(size)}
    for op in transfers:
        if any(str(op.invoke.value[side]) not in positions for side in ("from", "to")):
            raise ModelMismatch(
                op.invoked, f"reads list the balances, so accounts must be numbers from 0 to {size - 1}"
            )


def _by_account(shown: Any) -> Any:
    """Converts a list of balances to a map. Its accounts are numbered from 0."""
    is_list = isinstance(shown, list | tuple) and any(map(is_integer, shown))
    return {str(account): balance for account, balance in enumerate(shown)} if is_list else shown


def _balances(shown: Any) -> Balances | None:
    """Returns the value if it maps accounts to integers, otherwise None."""
    shown = _by_account(shown)
    return dict(shown) if isinstance(shown, dict) and all(map(is_integer, shown.values())) else None
