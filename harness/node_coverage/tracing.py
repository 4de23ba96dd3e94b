"""Records what a node executes, with coverage.py. Tracing makes a run several times as slow, but does not alter it."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import AbstractContextManager
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol

import msgspec

from raftstorm.harness import node_loader
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.node.layout import ARCS_FILE
from raftstorm.results.storage.store import RunFolder

if TYPE_CHECKING:
    from coverage import Coverage

    from raftstorm.harness.simulation.in_flight import ClusterObserver
    from raftstorm.harness.simulation.simulate import Simulated

Arc = tuple[int, int]
"""Two lines that ran one after the other. A negative one stands for entering or leaving a function."""
Arcs = dict[str, set[Arc]]
"""By file, relative to the node's directory."""

LAST_CHECKED_PHASE: Final = "peace"
"""A simulation's final checks follow this phase. The history lacks their requests."""


class Trace(msgspec.Struct, frozen=True):
    arcs: Arcs
    checked_arcs: Arcs
    """Those that ran before the final checks."""


def add_arcs(total: Arcs, arcs: Iterable[tuple[str, Iterable[Arc]]]) -> None:
    for file, more in arcs:
        total.setdefault(file, set()).update(more)


class Tracer:
    """Traces the node in this process."""

    def __init__(self, node_source: str | Path) -> None:
        self._source = Path(node_source).resolve()
        self._coverage = create_coverage(self._source)
        self._checked: Arcs = {}

    def running(self) -> AbstractContextManager[None]:
        return self._coverage.collect()

    def note_phase(self, phase: str, time_ns: int) -> bool:
        """Follows a simulation as its `tick`, and never ends it."""
        if phase == LAST_CHECKED_PHASE and not self._checked:
            self._checked = self._arcs()
        return False

    def trace(self) -> Trace:
        arcs = self._arcs()
        return Trace(arcs, self._checked or arcs)

    def _arcs(self) -> Arcs:
        data = self._coverage.get_data()
        by_file = {Path(file).relative_to(self._source).as_posix(): data.arcs(file) for file in data.measured_files()}
        return {file: set(arcs) for file, arcs in by_file.items() if arcs}


def simulate_with_trace(
    plan: Plan, *, observer: ClusterObserver | None = None, track_windows: bool = False
) -> tuple[Simulated, Trace]:
    from raftstorm.harness.simulation.simulate import simulate  # must be imported after the node source is loaded

    assert plan.experiment.node_source is not None
    tracer = Tracer(plan.experiment.node_source)
    with tracer.running():
        simulated = simulate(plan, observer=observer, tick=tracer.note_phase, track_windows=track_windows)
    return simulated, tracer.trace()


def trace_import(source: Path) -> Arcs:
    """Returns what runs when the simulator loads a node. Raises BadInput."""
    tracer = Tracer(source)
    with tracer.running(), node_loader.use_node_source(Experiment(cluster="sim", node_source=str(source))):
        import_module(f"{node_loader.SIMULATOR}.simulate")
    return tracer.trace().arcs


class RealRunTracing(Protocol):
    """Decides which runs of a search on real nodes are traced, and receives their traces."""

    def should_trace_search_run(self, number: int) -> bool: ...

    def add(self, number: int, experiment: Experiment, trace: Trace) -> None: ...


def read_real_trace(folder: RunFolder) -> Trace | None:
    """Returns what the nodes of a stored run have recorded, if any did."""
    arcs: Arcs = {}
    for path in folder.path.glob(f"nodes/*/{ARCS_FILE}"):
        for line in path.read_bytes().splitlines():
            try:
                add_arcs(arcs, msgspec.json.decode(line, type=Arcs).items())
            except msgspec.DecodeError:  # the node was killed while it wrote the line
                continue
    return Trace(arcs, arcs) if arcs else None


def create_coverage(source: Path) -> Coverage:
    from coverage import Coverage  # slow to import

    coverage = Coverage(data_file=None, config_file=False, branch=True, source_dirs=[str(source)])
    coverage.set_option("run:disable_warnings", ["no-data-collected", "already-imported", "couldnt-parse"])
    return coverage
