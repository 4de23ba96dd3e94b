"""The declaration of a scenario, and what its steps return."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final, NamedTuple

from raftstorm.checkers.raft.catalog import INVARIANTS, invariant_id
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness import plugins
from raftstorm.harness.scenarios.needs import LACKS
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.stage import Stage

OWN: Final = "own"
"""The family of the scenarios in a user's files."""


class Witness(NamedTuple):
    """What a scenario's steps have seen."""

    node: str
    """The node under test. It must lead and serve afterwards."""
    text: str
    """The scenario's line if it passes. It must claim only what happened."""
    polls: Sequence[Poll] = ()
    """The statuses that show it. By default, that is the latest one of `node`."""
    requests: Sequence[Request] = ()
    """The requests that it is about. They get some time to end before the faults do."""
    may_be_luck: bool = False
    """True if a race that no record shows could have hidden a mistake. It then takes a second witness to pass."""
    rules: Sequence[str] = ()
    """The rules that could have failed, if the set-up has left only some of the scenario's."""


Steps = Callable[[Stage], Coroutine[Any, Any, Witness]]


class Scenario(NamedTuple):
    name: str
    rules: tuple[str, ...]
    """The ids of the invariants that it tests."""
    needs: tuple[str, ...]
    """Keys of `needs.LACKS`."""
    steps: Steps
    family: str = OWN
    is_basic: bool = False
    """The later scenarios are skipped if it breaks its own rule. It comes before the measurement of elections."""

    @property
    def is_users(self) -> bool:
        return self.family == OWN


def scenario(*rules: str, needs: Sequence[str] = ()) -> Callable[[Steps], Scenario]:
    """Declares a scenario. `rules` are the titles or ids of the invariants that it tests."""
    if not all(isinstance(rule, str) for rule in rules) or isinstance(needs, str):
        raise TypeError('write @scenario(), or for example @scenario("Log persistence", needs=["last_index"])')
    rule_ids = tuple(invariant_id(rule) for rule in rules)
    for rule in rule_ids:
        if rule not in INVARIANTS:
            raise ValueError(str(plugins.unknown("invariant", rule, list(INVARIANTS))))
    for need in needs:
        if need not in LACKS:
            raise ValueError(str(plugins.unknown("need", need, list(LACKS))))

    def declare(steps: Steps) -> Scenario:
        name = steps.__name__.replace("_", "-")
        if not inspect.iscoroutinefunction(steps) or name in ("all", "none"):
            raise TypeError("a scenario is an `async def`, and has another name than all or none")
        return Scenario(name, rule_ids, tuple(needs), steps)

    return declare
