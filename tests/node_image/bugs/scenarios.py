"""The registry of minimal scenarios, one per catalogued bug.

A scenario runs nodes with the given bugs and returns True if the bug's rule held.
"""

from __future__ import annotations

from collections.abc import Callable

Bugs = frozenset[str]
Scenario = Callable[[Bugs], bool]

SCENARIOS: dict[str, Scenario] = {}


def scenario(bug: str) -> Callable[[Scenario], Scenario]:
    def register(run: Scenario) -> Scenario:
        assert bug not in SCENARIOS
        SCENARIOS[bug] = run
        return run

    return register
