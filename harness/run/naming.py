"""Gives a run its seed, its name and its directory."""

from __future__ import annotations

import secrets
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Plan
from raftstorm.results.storage.store import RunFolder, create

MAX_SEED: Final = 2**31
"""The exclusive upper bound for random seeds."""


def create_run(plan: Plan, number: int = 0) -> tuple[Plan, RunFolder]:
    """Picks the seed and creates the directory for run `number` of a series, counted from 0. Raises StoreError."""
    experiment = _with_seed(plan.experiment, 0 if plan.request.same_seed else number)
    root, name = Path(experiment.results), _name(experiment, number)
    if experiment.name is None and (root / name).exists():  # a replay can reuse a seed within one second
        name = next(f"{name}-{suffix}" for suffix in count(2) if not (root / f"{name}-{suffix}").exists())
    if experiment.name is None and not experiment.keep:
        # A run in another directory may get the same name, so the cluster's name has a random suffix. A cluster that
        # is kept has none, so that the user can find it by the run's name.
        plan = plan.with_request(cluster_name=f"{name}-{secrets.token_hex(2)}")
    return plan.with_options(seed=experiment.seed), create(root, name)


def with_seed_and_name(experiment: Experiment) -> Experiment:
    """Fixes the seed and name in advance, for a run that another process executes."""
    experiment = _with_seed(experiment, 0)
    return msgspec.structs.replace(experiment, name=_name(experiment, 0))


def _with_seed(experiment: Experiment, number: int) -> Experiment:
    seed = secrets.randbelow(MAX_SEED) if experiment.seed is None else experiment.seed + number
    return msgspec.structs.replace(experiment, seed=seed)


def _name(experiment: Experiment, number: int) -> str:
    if experiment.name is None:
        return f"{datetime.now(UTC):%Y%m%dT%H%M%S}-{experiment.seed}"
    return experiment.name if experiment.runs == 1 and not number else f"{experiment.name}-{number + 1}"
