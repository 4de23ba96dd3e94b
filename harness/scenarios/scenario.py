"""The record of a scenario, and what its steps return."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from raftstorm.checkers.traces.records import Poll
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.stage import Stage


class Witness(NamedTuple):
    """The records that should show a situation. occasions.py decides whether they do."""

    node: str
    """The node under test. It must lead and serve afterwards."""
    text: str
    polls: Sequence[Poll]
    requests: Sequence[Request] = ()
    may_be_luck: bool = False
    """True if a race that no record shows could have hidden a mistake. It then takes a second witness to pass."""


Steps = Callable[[Stage], Awaitable[Witness]]


class Scenario(NamedTuple):
    name: str
    rules: tuple[str, ...]
    """The ids of the invariants that it tests. It passes only if each of them had an occasion to fail."""
    needs: tuple[str, ...]
    """Fields of a status, kinds of fault, and whatever else `Stage.needs` knows."""
    steps: Steps
    split_from: str = ""
    """The scenario that played this situation too in release 0.14, and whose reproducers therefore need it."""


def scenario(*rules: str, needs: tuple[str, ...] = (), split_from: str = "") -> Callable[[Steps], Scenario]:
    return lambda steps: Scenario(steps.__name__.replace("_", "-"), rules, needs, steps, split_from)
