"""Runs a custom model's step function on an operation whose output is unknown.

The operation may have returned anything, so every branch that depends on the output must be followed. The step runs
once for each value that it compares the output with, and once with an output that differs from them all.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, NoReturn

MAX_COMPARISONS: Final = 1_000
SINGLETONS: Final = (None, True, False)
"""A test with `is` cannot be intercepted, so these outputs are tried as well."""


class UnknownOutput:
    """A placeholder that equals the `match`-th distinct value that it is compared with, counting from 0."""

    def __init__(self, match: int = 0) -> None:
        self.match = match
        self.compared: list[object] = []
        self.used = False

    @property
    def matched(self) -> bool:
        return len(self.compared) > self.match

    def __eq__(self, other: object) -> bool:
        self.used = True
        if other is self:
            return True
        if not self.matched and other not in self.compared:
            self.compared.append(other)
        return self.matched and bool(self.compared[-1] == other)

    def _refuse(self, *arguments: object) -> NoReturn:
        raise TypeError("the output of this operation is unknown")

    __bool__ = __hash__ = __reduce_ex__ = _refuse

    def __deepcopy__(self, memo: object) -> UnknownOutput:
        return self

    def __repr__(self) -> str:
        return "<unknown output>"


def for_every_output(step: Callable[[Any], Any]) -> list[Any]:
    """Returns the results of `step` for all outputs that it tells apart.

    A model may reject an output by raising. That is an error only on the first attempt, or if the placeholder was used
    in a way that cannot be followed.
    """
    output = UnknownOutput()
    results = [step(output)]
    while output.matched:
        if output.match == MAX_COMPARISONS:
            raise TypeError(f"the output is compared with more than {MAX_COMPARISONS:,} values")
        output = UnknownOutput(output.match + 1)
        try:
            results.append(step(output))
        except (TypeError, AttributeError):
            raise
        except Exception:
            continue
    if output.used:
        for singleton in SINGLETONS:
            with suppress(Exception):
                results.append(step(singleton))
    return results
