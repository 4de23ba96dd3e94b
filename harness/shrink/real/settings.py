"""The options that shrinking may remove from a run: server parameters, other workloads, and those of the load."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final, NamedTuple

from raftstorm.harness.options.experiment import FAULTS, LOAD, OPTIONS, Experiment, option_flags
from raftstorm.harness.plugins.forms import ops_per_key
from raftstorm.harness.plugins.system import System, traits

FIXED: Final = frozenset({"nemesis", "nemesis-interval", "schedule", "schedule-shape", "read-mode", "forms"}) | {
    "final-restart",
    "final-power-loss",
}
"""These are never removed. The read mode decides which guarantee is checked, and a candidate sets the others."""


class Setting(NamedTuple):
    """An option that differs from its default, or one `item` of an option that is a list."""

    key: str
    flags: str
    """The setting as it is written on the command line."""
    item: str | None = None


def settings_of(experiment: Experiment, system: System, workload: str) -> list[Setting]:
    """Lists what shrinking may remove. `workload` shows the failure, and is empty if that concerns the whole run."""
    # Only parameters with safe values tune the server. Others, such as a password, may be needed to reach it.
    declared = traits(system).declared_parameters()
    tunable = {name for name, parameter in declared.items() if parameter.safe}
    unchanged = {f"{name}={parameter.default}".lower() for name, parameter in declared.items()}
    changed = [each for each in experiment.param if each.lower() not in unchanged]
    settings = [Setting("param", f"--param {each}", each) for each in changed if each.split("=")[0] in tunable]
    if workload in experiment.workload:
        others = [name for name in experiment.workload if name != workload]
        settings += [Setting("workload", f"--workload {name}", name) for name in others]
    given, defaults = experiment.stored_options(), Experiment().stored_options()
    if ops_per_key(system, defaults["ops-per-key"]) != defaults["ops-per-key"]:  # the system has its own default
        defaults["ops-per-key"] = experiment.ops_per_key
    for key, option in OPTIONS.items():
        if option.heading in (LOAD, FAULTS) and key not in FIXED and given[key] != defaults[key]:
            settings.append(Setting(key, " ".join(option_flags(option, given[key]))))
    return settings


def options_without(experiment: Experiment, settings: Collection[Setting]) -> dict[str, Any]:
    """Returns the options that change if these settings are removed."""
    options: dict[str, Any] = {}
    for setting in settings:
        option = OPTIONS[setting.key]
        if setting.item is None:
            options[setting.key] = option.default
        else:
            items = options.get(setting.key, getattr(experiment, option.attribute))
            options[setting.key] = [each for each in items if each != setting.item]
    return options
