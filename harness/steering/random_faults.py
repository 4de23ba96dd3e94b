"""The faults that `random-faults on` starts in a run that began without any."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from random import Random
from typing import Final

from raftstorm.harness.nemesis.program import ProgramStep, Sleep, faults_in, sleeps_s
from raftstorm.harness.nemesis.schedule import generate_schedule
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.plugin_selection import DEFAULT_FAULTS, USUAL, resolve_faults
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.schedules import Script

ROUND_INTERVALS: Final = 50


def default_kinds(plan: Plan, available: Mapping[str, FaultKind]) -> dict[str, FaultKind]:
    usual = resolve_faults([USUAL], plan.backend, plan.limitations, not_promised=plan.experiment.not_promised)
    return {name: available[name] for name in DEFAULT_FAULTS if name in usual and name in available}


def endless_schedule(
    rng: Random, kinds: Mapping[str, FaultKind], interval_s: float, *, aims_clocks: bool = False
) -> Iterator[ProgramStep]:
    """Generates a round at a time, because the schedule of a whole day would hold up the run."""
    round_s = ROUND_INTERVALS * interval_s
    next_number = 1
    while True:
        steps = generate_schedule(rng, kinds, time_limit_s=round_s, interval_s=interval_s, aims_clocks=aims_clocks)
        yield from Script(tuple(steps)).numbered(next_number).steps
        yield Sleep(round_s - sleeps_s(steps))
        next_number += len(faults_in(steps))
