"""Faulty disks that a run has only by default, and does without if its servers cannot use them.

A plan has names instead of a keyword such as "usual", and so have the options that a night plans from. Faults
therefore count as the default ones if they are exactly what a keyword stands for.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from raftstorm.harness.errors import DiskUnusable
from raftstorm.harness.nemesis.upgrade import UPGRADE
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.plugin_selection import ALL, USUAL, resolve_faults
from raftstorm.harness.plugins.backend import DISK_CAPABILITIES, Limitation
from raftstorm.harness.plugins.fault import kind_names
from raftstorm.harness.progress import Display
from raftstorm.harness.scenarios.options import scenario_faults
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.store import RunFolder, make_folder
from raftstorm.results.storage.untrusted_values import plain

R = TypeVar("R")
FIRST_ATTEMPT: Final = "on-faulty-disk"
"""The subdirectory of a run that has the files of an attempt whose servers could not use the faulty disk."""


def on_usable_disks(attempt: Callable[[Plan], R], plan: Plan, folder: RunFolder, display: Display) -> R:
    """Makes an attempt at a run. If its servers cannot use disks that nobody asked for, it makes another without."""
    own_files = set(folder.path.iterdir())
    try:
        return attempt(plan)
    except DiskUnusable as error:
        if not has_default_disks(plan):
            raise
        problem = mask(str(error), foreign=True).rstrip(".")
    _set_aside(folder, but=own_files)
    reason = f"an attempt on the faulty disk failed ({plain(problem, 400)}; its logs are in {FIRST_ATTEMPT}/)"
    display.echo("starting again on ordinary disks, where a crash is only a process kill")
    return attempt(without_faulty_disks(plan, reason))


def _set_aside(folder: RunFolder, but: set[Path]) -> None:
    """Moves what an attempt has recorded out of the way of the next. Raises StoreError."""
    nodes, aside = folder.path / "nodes", folder.path / FIRST_ATTEMPT
    recorded = [path for path in folder.path.iterdir() if path not in but or path == nodes]
    make_folder(aside)
    for path in recorded:
        path.rename(aside / path.name)
    make_folder(nodes)


def fault_keyword(plan: Plan) -> str | None:
    """Returns the keyword of `--nemesis` that selects the plan's faults, if one does."""
    experiment = plan.experiment
    for keyword in (ALL, USUAL) if plan.script is None else ():
        faults = resolve_faults([keyword], plan.backend, plan.limitations, not_promised=experiment.not_promised)
        if experiment.nemesis in (faults, (*faults, UPGRADE.name)):
            return keyword
    return None


def has_default_disks(plan: Plan) -> bool:
    """Returns whether the run has faulty disks although the user has asked for nothing that needs them."""
    experiment = plan.experiment
    if not plan.faulty_disks or experiment.sync_delay is not None or experiment.final_power_loss:
        return False
    if DISK_CAPABILITIES.isdisjoint(kind.needs for kind in plan.kinds.values()):
        return True  # they serve the final restart, or a user who may ask for such faults
    if experiment.scenario:
        by_default = msgspec.structs.replace(experiment, nemesis=(USUAL,))
        return experiment.nemesis == scenario_faults(by_default, plan.backend, plan.limitations)
    return fault_keyword(plan) is not None


def without_faulty_disks(plan: Plan, reason: str) -> Plan:
    """Returns the plan for ordinary disks. The reason completes "The run had no power faults, because ..."."""
    kinds = {name: kind for name, kind in plan.kinds.items() if kind.needs not in DISK_CAPABILITIES}
    nemesis = tuple(entry for entry in plan.experiment.nemesis if kind_names([entry])[0] in kinds)
    experiment = msgspec.structs.replace(plan.experiment, nemesis=nemesis)
    if experiment.final_restart:  # these options, which the run stores, must not bring the disks back
        experiment = msgspec.structs.replace(experiment, final_power_loss=False)
    limitations = {**plan.limitations, **dict.fromkeys(DISK_CAPABILITIES, Limitation("This run", reason, here=True))}
    return replace(
        plan, experiment=experiment, kinds=kinds, limitations=limitations, faulty_disks=False, disk_problem=reason
    )
