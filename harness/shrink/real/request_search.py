"""Reduces a failure to the few requests that show it. The workload's checkers judge every attempt.

It tries the guesses until one fails. Then it removes faults, operations, steps and forms, and lets operations run
without interruption, for as long as any of that helps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import chain, zip_longest
from typing import Final, TypeVar

from msgspec.structs import replace

from raftstorm.checkers.shrinking import minimize
from raftstorm.harness.driver.load.turns import forms_in, turns_of
from raftstorm.harness.plugins.client import Invocation, Part
from raftstorm.harness.schedules import Script
from raftstorm.harness.shrink.real.request_guesses import after_operations, lay_out, with_steps
from raftstorm.harness.shrink.replay.confirmation import MAX_RUNS, MEASURED_RUNS
from raftstorm.results.analysis.rates import Rate

T = TypeVar("T")

BLOCKED_S: Final = (0.04, 0.12)
"""A script must fail with each of these limits. With the first alone, a slow response could pass for a blocked one."""


def _without_form(operation: Invocation, name: str, *, is_late: bool) -> Invocation:
    """A plain form may have fewer requests. They take a part's first turns, unless all are moved to its last."""
    if not any(name in part.forms for part in operation.parts):
        return operation
    parts = (
        Part(turns[-1:] * len(turns) if is_late else turns, tuple(each for each in forms if each != name))
        for turns, forms in operation.parts
    )
    return replace(operation, parts=tuple(parts))


class RequestReducer:
    def __init__(self, fails: Callable[[Script, float], bool]) -> None:
        self._fails = fails
        self._passed: set[str] = set()
        self.smallest = Script()

    def reproduce(self, guesses: Sequence[Iterable[Script]], gives_up: Callable[[], bool]) -> bool:
        """The guesses for several anomalies take turns."""
        for guess in filter(None, chain.from_iterable(zip_longest(*guesses))):
            if self._accept(guess) or gives_up():
                break
        return bool(self.smallest.operations)

    def reduce(self) -> None:
        before = None
        while before != self.smallest:
            before = self.smallest
            self._minimize(before.faults, lambda kept: after_operations(kept, self.smallest.operations))
            self._minimize(before.operations, self._with)
            self._remove_steps()
            self._remove_forms(lambda at, part, name: name)
            self._remove_forms(lambda *place: place)
            self._remove_interleaving()

    def needed_forms(self) -> tuple[str, ...]:
        """A form is needed if more attempts pass without it than luck explains, as for a fix. So the rate is measured.

        Those attempts have two orders, since a pass may also be due to the order."""
        needed = []
        for name in (names := forms_in(self.smallest)):
            failed = sum(self._fails(self.smallest, max(BLOCKED_S)) for _ in range(MEASURED_RUNS))
            passes = Rate(failed, MEASURED_RUNS).passes_needed(len(names))
            scripts = [
                self._with(_without_form(each, name, is_late=is_late) for each in self.smallest.operations)
                for is_late in (True, False) * min(passes, MAX_RUNS)
            ]
            if failing := next((each for each in scripts if self._fails(each, max(BLOCKED_S))), None):
                self._passed.clear()
                self._accept(failing)
            elif passes <= MAX_RUNS:
                needed.append(name)
        return tuple(needed)

    def _accept(self, script: Script) -> bool:
        if not script.operations or (name := repr(lay_out(script, 0))) in self._passed:
            return False
        if all(self._fails(script, blocked_s) for blocked_s in BLOCKED_S):
            self.smallest = script
            return True
        self._passed.add(name)
        return False

    def _with(self, operations: Iterable[Invocation]) -> Script:
        return Script(self.smallest.steps, tuple(each for each in operations if each.f != "txn" or each.value))

    def _minimize(self, items: Sequence[T], build: Callable[[list[T]], Script]) -> None:
        minimize(items, lambda _, lists: next((at for at, kept in enumerate(lists) if self._accept(build(kept))), None))

    def _remove_steps(self) -> None:
        operations = [*enumerate(self.smallest.operations)]

        def build(kept: list[tuple[int, int]]) -> Script:
            return self._with(
                with_steps(each, [step for owner, step in kept if owner == at]) if each.f == "txn" else each
                for at, each in operations
            )

        self._minimize([(at, n) for at, each in operations if each.f == "txn" for n in range(len(each.value))], build)

    def _remove_forms(self, group_of: Callable[[int, int, str], object]) -> None:
        """Removes groups of uses. A use is given by its operation, its part and the form's name."""
        operations = [*enumerate(self.smallest.operations)]

        def with_forms(at: int, each: Invocation, kept: list[object]) -> Invocation:
            parts = (
                part._replace(forms=tuple(name for name in part.forms if group_of(at, n, name) in kept))
                for n, part in enumerate(each.parts)
            )
            return replace(each, parts=tuple(parts))

        uses = [(at, n, name) for at, each in operations for n, part in enumerate(each.parts) for name in part.forms]
        groups = [*dict.fromkeys(group_of(*use) for use in uses)]
        self._minimize(groups, lambda kept: self._with(with_forms(at, each, kept) for at, each in operations))

    def _remove_interleaving(self) -> None:
        """An operation that overlaps no other needs no session of its own."""
        for at, each in enumerate(self.smallest.operations):
            others = self.smallest.operations[:at], self.smallest.operations[at + 1 :]
            spans = [turns_of(other) for other in chain(*others) if len({*turns_of(other)}) > 1]
            first, last = turns_of(each)[0], turns_of(each)[-1]
            if any(span[0] < last and first < span[-1] for span in spans):
                all_turns = [*chain(*spans)]
                for turn in (min(all_turns) - 1, max(all_turns) + 1, *([first, last] if first < last else [])):
                    whole = replace(each, parts=tuple(p._replace(turns=(turn,) * len(p.turns)) for p in each.parts))
                    if self._accept(self._with([*others[0], whole, *others[1]])):
                        break
