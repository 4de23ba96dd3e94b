"""A run that a search of real nodes has planned, and what the search learns from it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Self

import msgspec

from raftstorm.checkers.raft.scenario_log import NAME as SCENARIOS
from raftstorm.harness.batch.cluster_task import RELOCATED, ClusterTask
from raftstorm.harness.schedules.writing import write_script
from raftstorm.harness.search.real.measurement import measure
from raftstorm.harness.search.real.space import read_space
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.bugs.main_phase import Cell, MainPhase
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import CheckerResult, StoredVerdict


@dataclass(frozen=True)
class SearchTask(ClusterTask):
    families: Sequence[str] = ()
    """The planner could choose from these families."""
    calibrates: bool = False
    is_first: bool = False
    background: str = ""
    has_latency: bool = False
    avoided: tuple[str, ...] = ()
    cells: tuple[Cell, ...] = ()
    leaderless_cells: tuple[Cell, ...] = ()
    """A calibration assumes a leader. These replace its `cells` if there turns out to be none."""

    def finish(self, verdict: StoredVerdict, folder: RunFolder) -> FinishedRun:
        run = super().finish(verdict, folder)
        main_phase = None if run.scenarios else self._measure(verdict, folder)  # it guides only episodes
        run = msgspec.structs.replace(run, main_phase=main_phase)
        if main_phase and not run.failures and (stall := _describe_stall(main_phase)):
            return msgspec.structs.replace(run, outcome=Outcome.UNKNOWN, reasons=(stall, *run.reasons), shortfalls={})
        return run

    def _required(self, results: Sequence[CheckerResult]) -> Sequence[CheckerResult]:
        """A search says which scenarios none of its runs has reached."""
        return [each for each in results if each.checker != SCENARIOS]

    def for_services(self, services: Sequence[str]) -> Self | None:
        """The schedule is the search's own choice, so it leaves out the episodes for the other services."""
        if "services" in self.choices:
            return None
        paths = {name: getattr(self.experiment, name) for name in RELOCATED if name in self.options}
        space, _ = read_space({**self.options, **paths, "services": services})
        replicas = [name for name in space.plan.node_names if name not in space.plan.topology.supporting_nodes]
        episodes = [episode for episode in self.episodes if space.allows(episode, replicas)]
        roles = {"", *(node.role for node in space.plan.topology)}
        cells = tuple(cell for cell in self.cells if {cell.role, cell.called} <= roles)
        return replace(self.with_episodes(episodes), choices={**self.choices, "services": services}, cells=cells)

    def _measure(self, verdict: StoredVerdict, folder: RunFolder) -> MainPhase | None:
        main_phase = measure(folder, verdict.availability.failovers, self.script)
        if main_phase is None:
            return None
        if self.leaderless_cells and not main_phase.followers:
            leaderless = self._without_leader()
            folder.save_schedule(write_script(leaderless.script))  # a shrunk run takes its episodes' names from there
            return leaderless._measure(verdict, folder)
        return msgspec.structs.replace(
            main_phase,
            families=tuple(self.families),
            background=self.background,
            has_latency=self.has_latency,
            avoided=self.avoided,
            cells=self.cells,
        )

    def _without_leader(self) -> Self:
        """Renames the episodes that were aimed at a leader, and so have hit a random node."""
        by_key = {cell.key: cell for cell in self.leaderless_cells}
        cells = tuple(by_key.get(cell.key, cell) for cell in self.cells)
        names = {old.episode: new.episode for old, new in zip(self.cells, cells, strict=True)}
        episodes = [replace(each, name=names.get(each.name, each.name)) for each in self.episodes]
        return replace(self, cells=cells, leaderless_cells=(), script=self.script.with_episodes(episodes))


def _describe_stall(main_phase: MainPhase) -> str:
    if main_phase.has_latency and main_phase.is_mostly_stalled:
        return f"with latency, no write was served for {main_phase.stalled_share:.0%} of the time"
    if outage := main_phase.fault_free_outage:
        return f"no write succeeded for {outage[0]:g} s of the {outage[1]:g} s without a fault"
    return ""
