"""Warns if a run will not fit into memory or onto the disk. benchmarks/README.md has the measured costs."""

from __future__ import annotations

import resource
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import psutil

from raftstorm.harness.errors import CannotRun, warning
from raftstorm.harness.options.experiment import Experiment
from raftstorm.results.storage.replay_command import check_elsewhere

MEMORY_PER_OPERATION: Final = 1_700
DISK_PER_OPERATION: Final = 500
_CGROUP_LIMITS: Final = (Path("/sys/fs/cgroup/memory.max"), Path("/sys/fs/cgroup/memory/memory.limit_in_bytes"))
"""A container's memory limit in each version of cgroups, which psutil does not know."""


def available_memory() -> float:
    limits = [psutil.virtual_memory().available]
    address_space, _ = resource.getrlimit(resource.RLIMIT_AS)
    if address_space != resource.RLIM_INFINITY:
        limits.append(address_space)
    for file in _CGROUP_LIMITS:
        with suppress(OSError, ValueError):  # "max" is no limit
            limits.append(int(file.read_text()))
    return min(limits)


def capacity_warnings(experiment: Experiment) -> Iterator[str]:
    """A live run has no planned length, and an unlimited rate no planned number of operations."""
    operations = 0 if experiment.interactive else experiment.rate * experiment.time_limit
    needs = {"memory for its check": (MEMORY_PER_OPERATION, available_memory())}
    results = Path(experiment.results).absolute()
    with suppress(OSError):
        existing = next(path for path in (results, *results.parents) if path.exists())
        needs[f"disk space in {experiment.results}"] = DISK_PER_OPERATION, shutil.disk_usage(existing).free
    for what, (cost, available) in needs.items():
        if operations * cost > available:
            yield warning(
                f"a run of {operations:,.0f} operations needs about {operations * cost / 1e9:.1f} GB of "
                f"{what}, but {available / 1e9:.1f} GB are available. Lower --time-limit or --rate."
            )


@contextmanager
def memory_advice(run: Path, echo: Callable[[str], object]) -> Iterator[None]:
    """Surrounds a check. The kernel may end it without notice, so the advice comes first if memory is scarce."""
    advice = check_elsewhere(run)
    size = sum(file.stat().st_size for file in (*run.glob("*.jsonl"), *run.glob("nodes/*/*")) if file.is_file())
    if size / DISK_PER_OPERATION * MEMORY_PER_OPERATION > available_memory() / 2:
        echo(warning(f"the check may run out of memory. {advice}"))
    try:
        yield
    except MemoryError as error:
        error.__traceback__ = None  # whose frames hold the history
        raise CannotRun(f"The check ran out of memory. {advice}") from None
