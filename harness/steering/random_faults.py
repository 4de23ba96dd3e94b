"""The faults that `random-faults on` starts in a run that began without any."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import count
from random import Random
from typing import Final

from raftstorm.harness.nemesis.commands import Heal, Inject
from raftstorm.harness.nemesis.schedule import ScheduledCommand, generate_schedule
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.plugin_selection import DEFAULT_FAULTS, USUAL, resolve_faults
from raftstorm.harness.plugins.fault import FaultKind

ROUND_INTERVALS: Final = 50


def default_kinds(plan: Plan, available: Mapping[str, FaultKind]) -> dict[str, FaultKind]:
    usual = resolve_faults([USUAL], plan.backend, plan.limitations, not_promised=plan.experiment.not_promised)
    return {name: available[name] for name in DEFAULT_FAULTS if name in usual and name in available}


def endless_schedule(
    rng: Random, kinds: Mapping[str, FaultKind], interval_s: float, *, aims_clocks: bool = False
) -> Iterator[ScheduledCommand]:
    """Generates a round at a time, because the schedule of a whole day would hold up the run."""
    round_s, ids = ROUND_INTERVALS * interval_s, dict[tuple[int, str], str]()
    for number in count():
        for each in generate_schedule(rng, kinds, time_limit_s=round_s, interval_s=interval_s, aims_clocks=aims_clocks):
            assert isinstance(each.command, Inject | Heal), "no load shaping was asked for"
            fault = ids.setdefault((number, each.command.id), f"f{len(ids) + 1}")
            yield ScheduledCommand(number * round_s + each.at_s, replace(each.command, id=fault))
