"""Injects a catalogued bug by replacing a class or function with a buggy variant.

    log = variant(Log, bugs)(0, 0, entries)     where the node is assembled

    @inject(NO_PREVIOUS_CHECK, replaces=Log)    in the package's `injected_bugs` module
    class TrustingLog(Log): ...

The variant is chosen when the object is constructed. The correct code therefore contains no bug flags, a node without
bugs never loads the variants, and each bug is implemented in one place.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any, Final, TypeVar

from .bugs import Bug

T = TypeVar("T")

_VARIANTS: Final[dict[tuple[Any, str], Any]] = {}
"""Maps the correct class or function and a bug's name to the buggy variant."""


def inject(bug: Bug, *, replaces: T) -> Callable[[T], T]:
    """Returns a decorator that registers a subclass or function as the buggy variant for `bug`.

    One bug may need several variants.
    """

    def register(buggy: T) -> T:
        assert (replaces, bug.name) not in _VARIANTS
        _VARIANTS[replaces, bug.name] = buggy
        return buggy

    return register


def variant(correct: T, bugs: frozenset[str]) -> T:
    """Returns the buggy variant of the class or function `correct` that is registered for one of `bugs`, or `correct`
    itself if there is none.
    """
    if not bugs:
        return correct
    module: str = correct.__module__
    import_module(f"{module.rpartition('.')[0]}.injected_bugs")
    buggy = [_VARIANTS[correct, bug] for bug in sorted(bugs) if (correct, bug) in _VARIANTS]
    assert len(buggy) <= 1, f"two bugs replace the same code: {', '.join(sorted(bugs))}"
    found: T = buggy[0] if buggy else correct
    return found
