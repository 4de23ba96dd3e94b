"""The faults that `random-faults on` starts in a run that began without any."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import count
from random import Random
from typing import Any, Final

from raftstorm.harness.nemesis.commands import Begin, End
from raftstorm.harness.nemesis.power import FAULT as POWER
from raftstorm.harness.nemesis.schedule import ScheduledCommand, generate_schedule
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.config.plugin_selection import DEFAULT_FAULTS, USUAL, resolve_faults
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.untrusted_values import mapping, mappings

ROUND_INTERVALS: Final = 50


def default_kinds(plan: Plan, available: Mapping[str, FaultKind]) -> dict[str, FaultKind]:
    """A stored simulation replays its commands, so its kinds must stay those that it was recorded with."""
    names = [name for name in DEFAULT_FAULTS if name != POWER.name or not plan.backend.simulated]
    usual = resolve_faults([USUAL], plan.backend, plan.limitations, not_promised=plan.experiment.not_promised)
    return {name: available[name] for name in names if name in usual and name in available}


def endless_schedule(rng: Random, kinds: Mapping[str, FaultKind], interval_s: float) -> Iterator[ScheduledCommand]:
    """Generates a round at a time, because the schedule of a whole day would hold up the run."""
    round_s, ids = ROUND_INTERVALS * interval_s, dict[tuple[int, str], str]()
    for number in count():
        for each in generate_schedule(rng, kinds, time_limit_s=round_s, interval_s=interval_s):
            assert isinstance(each.command, Begin | End), "no load shaping was asked for"
            fault = ids.setdefault((number, each.command.fault), f"f{len(ids) + 1}")
            yield ScheduledCommand(number * round_s + each.at_s, replace(each.command, fault=fault))


def stored_simulation(run: RunInfo) -> Any:
    """Returns `simulation` of run.json, with commands that do today what they did when it was recorded.

    Up to release 0.11, switching random faults on started none in a run that began without any."""
    simulation = run.content.get("simulation")
    commands = mappings(mapping(simulation).get("by_hand"))
    is_earlier = re.match(r"0\.(\d|1[01])\.", str(run.version))
    if not commands or not is_earlier or run.options.get("nemesis"):
        return simulation
    switches = (["random-faults", "on"], ["drawn", "on"])
    as_run = [{**each, "do": [each["do"][0], "off"]} if each.get("do") in switches else each for each in commands]
    return {**mapping(simulation), "by_hand": as_run}
