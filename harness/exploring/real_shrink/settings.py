"""The settings of the servers and of the load that a failure may depend on, and an experiment without some of them."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

import msgspec

from raftstorm.harness.plugins.system import System
from raftstorm.harness.run.config.experiment import FAULTS, LOAD, OPTIONS, Experiment, option_flags

FIXED: Final = frozenset({"nemesis", "nemesis-interval", "schedule", "schedule-shape", "final-restart", "read-mode"})
"""The schedule replaces most of these, and the read mode decides which guarantee is checked."""


class Setting(NamedTuple):
    """An option that differs from its default, or one `item` of an option that is a list."""

    key: str
    flags: str
    item: str | None = None


def settings_of(experiment: Experiment, system: System, workload: str) -> list[Setting]:
    """Lists what shrinking may remove. `workload` shows the failure, and is empty if that concerns the whole run.

    Only parameters with safe values tune the server. Others, such as a password, may be needed to reach it."""
    declared = system.parameters() if hasattr(system, "with_parameters") and hasattr(system, "parameters") else {}
    tunable = {name for name, parameter in declared.items() if parameter.safe}
    settings = [Setting("param", f"--param {each}", each) for each in experiment.param if each.split("=")[0] in tunable]
    if workload in experiment.workload:
        settings += [
            Setting("workload", f"--workload {each}", each) for each in experiment.workload if each != workload
        ]
    given, defaults = experiment.stored_options(), Experiment().stored_options()
    for key, option in OPTIONS.items():
        if option.heading in (LOAD, FAULTS) and key not in FIXED and given[key] != defaults[key]:
            settings.append(Setting(key, " ".join(option_flags(option, given[key]))))
    return settings


def without(experiment: Experiment, settings: Collection[Setting]) -> Experiment:
    for setting in settings:
        option = OPTIONS[setting.key]
        value = option.default
        if setting.item is not None:
            value = tuple(each for each in getattr(experiment, option.attribute) if each != setting.item)
        experiment = msgspec.structs.replace(experiment, **{option.attribute: value})
    return experiment
