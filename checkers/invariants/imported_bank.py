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
        self._total: int | None = rules.initial if is_integer(rules.initial) else None
        self._total_shown_by: list[Operation] = []
        """The read that showed the total, if it is not given."""
        self._initial = None if self._total is not None else _balances(rules.initial)
        self._initial_shown_by: list[Operation] = []
        """The read that showed the initial balances, if they are not given."""
        if self._initial is not None:
            self._total = sum(self._initial.values())

    def check(self, operations: Sequence[Operation], budget: Budget) -> None:
        transfers = [op for op in operations if op.f == "transfer" and _is_transfer(op)]
        begun = [op for op in transfers if op.outcome is not EventType.FAIL]
        reads = [op for op in operations if op.f == "read" and op.outcome is EventType.OK and _is_read(op)]
        reads.sort(key=lambda op: op.returned)
        self._tally["transfers"] += sum(op.outcome is EventType.OK for op in begun)
        self._tally["reads"] += len(reads)
        if len(reads) == 1 and self._total is None:
            self._tally["read_only_once"] += 1
        _reject_unlisted_accounts(reads, begun)
        invocations = [op.invoked for op in begun]
        for number, read in enumerate(reads):
            if number % 256 == 0:
                budget.spend()
            balances = _balances(read.value)
            if balances is None:
                self._add("not-balances", read, "not a number for every account")
            elif self._check_read(read, balances):
                count = bisect(invocations, read.returned)  # the transfers that had begun when the read returned
                if count <= MAX_TRANSFERS:
                    self._explain(read, balances, begun[:count])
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
            self._total, self._total_shown_by = total, [read]
        if total != self._total:
            self._add("wrong-total", read, f"{total:,} in total instead of {self._total:,}", self._total_shown_by)
            return False
        below = [account for account, balance in balances.items() if balance < 0]
        if below and not self._rules.negative_allowed:
            self._add("negative-balance", read, f"below zero: {listing(below)}")
            return False
        return True

    def _explain(self, read: Operation, balances: Balances, begun: Sequence[Operation]) -> None:
        """Checks that some subset of the `begun` transfers produces the balances."""
        if self._initial is None and not begun:  # a read before the first transfer shows the initial balances
            self._initial, self._initial_shown_by = balances, [read]
        if self._initial is None:
            return
        explained = _explained(self._initial, balances, begun)
        if explained is None:
            self._count_undecided()
        elif explained:
            self._tally["snapshots_explained"] += 1
        else:
            problem = (
                f"no subset of the {len(begun):,} transfers invoked by then produces that from {value(self._initial)}"
            )
            self._add("no-snapshot", read, problem, self._initial_shown_by, begun if len(begun) < MAX_LISTED else ())

    def _add(
        self,
        kind: str,
        read: Operation,
        problem: str,
        shown_by: Sequence[Operation] = (),
        transfers: Sequence[Operation] = (),
    ) -> None:
        """Reports a read. `shown_by` has the earlier read, if any, that showed the value with which `problem` ends."""
        text = f"process {read.process} read {value(read.value)} {at(read.done_ns)}: {problem}"
        shown = [f", which process {op.process} had read {at(op.done_ns)}" for op in shown_by]
        self._findings.report(kind, "".join([text, *shown]), *shown_by, *transfers, read, key=self._key)


def _explained(initial: Balances, balances: Balances, begun: Sequence[Operation]) -> bool | None:
    """Returns whether some subset of the transfers produces the balances, or None if the search gave up."""
    changes = [change for op in begun if (change := change_of(op)) is not None]
    moved = {each: balances.get(each, 0) - initial.get(each, 0) for each in [*initial, *balances]}
    try:
        return find_subset({account: rest for account, rest in moved.items() if rest}, changes, MAX_STEPS) is not None
    except Undecided:
        return None


def _is_transfer(op: Operation) -> bool:
    """Returns True for a well-formed transfer, and raises ModelMismatch for any other."""
    what = op.invoke.value
    if isinstance(what, dict) and {"from", "to", "amount"} <= what.keys() and is_integer(what["amount"]):
        return True
    raise ModelMismatch(op.invoked, 'a transfer is {"from": account, "to": account, "amount": integer}')


def _reject_unlisted_accounts(reads: Sequence[Operation], transfers: Sequence[Operation]) -> None:
    """Raises ModelMismatch if reads list balances by position, and a transfer's account is not a position."""
    size = max((len(op.value) for op in reads if not isinstance(op.value, dict)), default=0)
    positions = {*map(str, range(size))}
    for op in transfers:
        if positions and not {str(op.invoke.value[side]) for side in ("from", "to")} <= positions:
            raise ModelMismatch(
                op.invoked, f"reads list the balances, so accounts must be numbers from 0 to {size - 1}"
            )


def _is_read(op: Operation) -> bool:
    """Returns True for a read of accounts without fractions, and raises ModelMismatch for any other."""
    accounts = _by_account(op.value)
    if isinstance(accounts, dict) and not any(type(balance) is float for balance in accounts.values()):
        return True
    raise ModelMismatch(op.invoked, "a read of a bank must return an integer balance for each account")


def _by_account(shown: Any) -> Any:
    """Converts a list of balances to a map. Its accounts are numbered from 0."""
    is_list = isinstance(shown, list | tuple) and any(map(is_integer, shown))
    return {str(account): balance for account, balance in enumerate(shown)} if is_list else shown


def _balances(shown: Any) -> Balances | None:
    """Returns the value if it maps accounts to integers, otherwise None."""
    shown = _by_account(shown)
    return dict(shown) if isinstance(shown, dict) and all(map(is_integer, shown.values())) else None
