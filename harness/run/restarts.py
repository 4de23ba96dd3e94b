"""Starts a run again with a new plan, if an attempt fails with an error that teaches a fact.

    error           fact            the next attempt
    WrongGuess      correction      has the nodes and ports that were observed
    NameTaken       free_name       gives its cluster another name
    DiskUnusable    disk_problem    has ordinary disks; there is none if faulty ones were asked for

Each fact is learnt at most once. A mistake in the set-up may look like an unusable disk, and is reported when the
attempt on ordinary disks fails too.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from pathlib import Path
from secrets import token_hex
from typing import Final, TypeVar

import msgspec

from raftstorm.harness.errors import BadInput, DiskUnusable, NameTaken, WrongGuess
from raftstorm.harness.options.plan import Correction, Facts, Plan, read_facts
from raftstorm.harness.run.interrupts import Echo
from raftstorm.harness.run.resolution import resolve
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.store import RunFolder, make_folder
from raftstorm.results.storage.untrusted_values import plain

R = TypeVar("R")
FIRST_ATTEMPT: Final = "on-faulty-disk"
"""The subdirectory of a run that has the files of an attempt whose servers could not use the faulty disk."""


class RuledOut(BadInput):
    """What an attempt has taught rules out the request. A caller may ask for less with these `facts`."""

    def __init__(self, message: str, facts: Facts) -> None:
        super().__init__(message)
        self.facts = facts


def with_restarts(attempt: Callable[[Plan], R], plan: Plan, echo: Echo, folder: RunFolder | None = None) -> R:
    """Returns the result of the first attempt that has one. Raises RuledOut, or the error of the last attempt.

    `folder` is where the attempts record their run."""
    own_files = set(folder.path.iterdir()) if folder else set()
    while True:
        try:
            return attempt(plan)
        except WrongGuess as error:
            if plan.facts.correction is not None:
                raise
            echo(f"starting again: {error}")
            facts = _corrected_facts(plan, error)
        except NameTaken as error:
            if plan.facts.free_name or plan.experiment.keep:  # a cluster that is kept must be found by its name
                raise
            facts = replace(plan.facts, free_name=f"{error.name}-{token_hex(2)}")
            echo(f"another cluster has this run's name, so this one is called {facts.free_name}")
        except DiskUnusable as error:
            if not plan.has_default_disks:
                raise
            problem = plain(mask(str(error), foreign=True).rstrip("."), 400)
            if folder is not None:
                _set_aside(folder, but=own_files)
                problem += f"; its logs are in {FIRST_ATTEMPT}/"
            echo("starting again on ordinary disks, where a crash is only a process kill")
            facts = replace(plan.facts, disk_problem=f"an attempt on the faulty disk failed ({problem})")
        try:
            plan = resolve(plan.request, facts)
        except BadInput as error:
            raise RuledOut(str(error), facts) from error


def _corrected_facts(plan: Plan, error: WrongGuess) -> Facts:
    """Sets up the backend again, for the services that were observed."""
    experiment = msgspec.structs.replace(plan.request.experiment, services=error.services)
    backend = type(plan.backend)(msgspec.to_builtins(experiment) | {"nodes": None}, plan.system)
    observed = read_facts(experiment, backend)
    left_out = {**plan.backend.other_services(), **error.outsiders}
    return replace(
        plan.facts,
        backend=backend,
        topology=observed.topology,
        limitations=observed.limitations,
        correction=Correction(plan.topology, error.changes, error.services, left_out),
    )


def _set_aside(folder: RunFolder, but: Collection[Path]) -> None:
    """Moves what an attempt has recorded out of the way of the next. Raises StoreError."""
    nodes, aside = folder.path / "nodes", folder.path / FIRST_ATTEMPT
    recorded = [path for path in folder.path.iterdir() if path not in but or path == nodes]
    make_folder(aside)
    for path in recorded:
        path.rename(aside / path.name)
    make_folder(nodes)
