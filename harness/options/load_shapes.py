"""The variations of the load that `--load-shape` turns on."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import cycle, pairwise
from typing import Final

from raftstorm.checkers.cold_data import COLD_DATA
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.program import ProgramStep, Sleep
from raftstorm.harness.plugins.system import System, traits

REREADS: Final = "rereads"
DELETES: Final = "deletes"
LARGE_VALUES: Final = "large-values"
BURSTS: Final = "bursts"
GROUPS: Final = "groups"
LOAD_SHAPES: Final = (REREADS, DELETES, LARGE_VALUES, BURSTS, GROUPS, COLD_DATA)

BURST_CYCLE: Final = ((5.0, 1), (0.5, 5), (4.0, 1), (0.5, 5), (1.5, 0))
"""Periods, as their seconds and their multiple of the rate. The pause follows a burst, because the nodes then differ
most, and no later write helps them to catch up."""


def supported_load_shapes(system: System) -> list[str]:
    return [shape for shape in LOAD_SHAPES if shape not in _missing_support(system)]


def check_load_shapes(shapes: Sequence[str], system: System) -> None:
    """Raises BadInput for a shape that the system's client does not support."""
    for shape, needed in _missing_support(system).items():
        if shape in shapes:
            raise BadInput(f"--load-shape {shape} needs a client with {needed}, which {system.name} does not have.")


def _missing_support(system: System) -> dict[str, str]:
    missing = {}
    if not traits(system).deletes_keys:
        missing[DELETES] = "a delete(key) method"
    if not traits(system).max_value_bytes:
        missing[LARGE_VALUES] = "the attribute max_value_bytes"
    if not traits(system).has_cold_data:
        missing[COLD_DATA] = "the methods load_cold_data() and count_cold_data()"
    return missing


def burst_schedule(rate: float) -> Iterator[ProgramStep]:
    """Yields changes of the load without end. A `rate` of 0 means no limit, so only the pauses then have an effect."""
    for (seconds, _), (_, factor) in pairwise(cycle(BURST_CYCLE)):
        yield Sleep(seconds)
        yield Load(None if factor and not rate else factor * rate)
