"""The record of a scenario, and what its steps return."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from raftstorm.checkers.traces.records import Poll
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.stage import Stage


class Witness(NamedTuple):
    """The records that should show a situation. occasions.py decides whether they do."""

    node: str
    """The node under test. It must lead and serve afterwards."""
    text: str
    polls: Sequence[Poll] = ()
    requests: Sequence[Request] = ()
    may_be_luck: bool = False
    """True if a race that no record shows could have hidden a mistake. It then takes a second witness to pass."""
    rules: Sequence[str] = ()
    """The rules that could have failed, if the set-up has left only some of the scenario's."""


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
    checks_witness: bool = False
    """Its steps raise NotReached unless its rules could have failed, so occasions.py is not asked."""
    is_basic: bool = False
    """The later scenarios are skipped if it breaks its own rule. It comes before the measurement of elections."""
    is_users: bool = False
    has_steps: bool = False
    """It repeats its situation for many steps of a procedure, and plays all of them only if it is played alone."""


def scenario(*rules: str, needs: tuple[str, ...] = (), **details: Any) -> Callable[[Steps], Scenario]:
    return lambda steps: Scenario(steps.__name__.replace("_", "-"), rules, needs, steps, **details)


situation: Final = partial(scenario, checks_witness=True)
"""Declares a scenario whose evidence depends on its situation, rather than on its rule."""
