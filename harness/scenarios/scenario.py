"""The declaration of a scenario, and what its steps return."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Any, Final, NamedTuple

from raftstorm.checkers.raft.catalog import INVARIANTS, invariant_id
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness import plugins
from raftstorm.harness.scenarios.needs import LACKS
from raftstorm.harness.scenarios.requests import Request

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
    has_races: bool = True
    """False if no step depends on its timing, so that a stall of the machine does not repeat the attempt."""


Steps = Callable[..., Coroutine[Any, Any, Witness]]
"""It takes the stage, and the keyword arguments of a variant and of an attempt."""
Arguments = Mapping[str, Any]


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
    variants: Mapping[str, Arguments] = {}
    tries: Mapping[str, Sequence[Any]] = {}

    def arguments(self, variant: str, attempt: int) -> Arguments:
        of_attempt = {name: values[attempt % len(values)] for name, values in self.tries.items()}
        return {**self.variants.get(variant, {}), **of_attempt}

    @property
    def situation(self) -> str:
        """The first paragraph of its docstring."""
        paragraph = (inspect.getdoc(self.steps) or "").partition("\n\n")[0]
        return " ".join(paragraph.split())

    @property
    def is_users(self) -> bool:
        return self.family == OWN


def scenario(
    *rules: str,
    needs: Sequence[str] = (),
    variants: Mapping[str, Arguments] | None = None,
    tries: Mapping[str, Sequence[Any]] | None = None,
) -> Callable[[Steps], Scenario]:
    """Declares a scenario. `rules` are the titles or ids of the invariants that it tests.

    `variants` has keyword arguments for the steps, by a name for each set. All are played, and all must be reached.
    `tries` has values for further keyword arguments. The attempts take them in turn, until one reaches the situation.
    """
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
        declared = Scenario(name, rule_ids, tuple(needs), steps, variants=variants or {}, tries=tries or {})
        _check_arguments(declared)
        return declared

    return declare


def _check_arguments(declared: Scenario) -> None:
    """A mistake in them would otherwise show only once a cluster runs."""
    variants, tries = declared.variants, declared.tries
    if not isinstance(variants, Mapping) or not all(isinstance(each, Mapping) for each in variants.values()):
        raise TypeError('write variants like {"at the end": {"offset": 0}, "beyond the end": {"offset": 1}}')
    if not isinstance(tries, Mapping) or not all(each and isinstance(each, list | tuple) for each in tries.values()):
        raise TypeError('write tries like {"share": (0.2, 0.5)}')
    if not (variants or tries):
        return
    for variant in variants or [""]:
        arguments = declared.arguments(variant, 0)
        try:
            inspect.signature(declared.steps).bind("stage", **arguments)
        except TypeError as error:
            given = f'its variant "{variant}"' if variant else "its tries"
            raise TypeError(f"{declared.name} gets {', '.join(arguments) or 'nothing'} in {given}: {error}") from None
