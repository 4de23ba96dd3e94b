"""A scripted run, and the edits by which shrinking makes it smaller."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.trigger import restrict_steps
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import node_names
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.schedules import Script, passes

MIN_DURATION_S: Final = 1.0


class RunSize(NamedTuple):
    faults: int
    operations: int
    nodes: int
    time_limit_s: float

    def __str__(self) -> str:
        counts = map(plural, (self.faults, self.operations, self.nodes), ("fault", "operation", "node"))
        return f"{', '.join(counts)}, {self.time_limit_s:g} s"


@dataclass(frozen=True)
class ScriptedRun:
    """A candidate for shrinking: a script of faults and operations, with the experiment that runs it."""

    experiment: Experiment
    script: Script

    @property
    def size(self) -> RunSize:
        script, experiment = self.script, self.experiment
        return RunSize(len(script.faults), len(script.operations), experiment.nodes, experiment.time_limit)

    def with_faults(self, faults: Iterable[Inject]) -> ScriptedRun:
        """Keeps only these of its faults."""
        return replace(self, script=passes.keep_faults(self.script, {fault.id for fault in faults}))

    def with_operations(self, operations: Iterable[Invocation]) -> ScriptedRun:
        return replace(self, script=replace(self.script, operations=tuple(operations)))

    def with_settings(self, settings: Iterable[str]) -> ScriptedRun:
        return replace(self, experiment=msgspec.structs.replace(self.experiment, node_settings=tuple(settings)))

    def without_final_checks(self) -> ScriptedRun:
        return replace(self, experiment=msgspec.structs.replace(self.experiment, final_restart=False))

    def with_fork(self, fork: str) -> ScriptedRun:
        experiment = msgspec.structs.replace(self.experiment, fork=(*self.experiment.fork, fork))
        return replace(self, experiment=experiment)


def truncate(scripted: ScriptedRun, limit_s: float) -> ScriptedRun:
    """Cuts a scripted run off at `limit_s`. It is returned unchanged if no operation would remain."""
    limit_s = max(MIN_DURATION_S, round(limit_s, 3))
    script = passes.truncate(scripted.script, limit_s)
    if limit_s >= scripted.experiment.time_limit or not script.operations:
        return scripted
    return ScriptedRun(msgspec.structs.replace(scripted.experiment, time_limit=limit_s), script)


def skip_start(scripted: ScriptedRun, seconds: float) -> ScriptedRun:
    limit_s = round(scripted.experiment.time_limit - seconds, 9)
    experiment = msgspec.structs.replace(scripted.experiment, time_limit=limit_s)
    return ScriptedRun(experiment, passes.skip_start(scripted.script, seconds))


def restrict_to_nodes(scripted: ScriptedRun, kept: Sequence[str]) -> ScriptedRun:
    """Removes all nodes except `kept`, which are renumbered from n1.

    Faults keep their remaining targets. Clients of removed nodes move to the first node.
    """
    experiment = scripted.experiment
    new_names = {name: f"n{number}" for number, name in enumerate(kept, start=1)}
    targets = {
        fault.id: exact
        for fault in scripted.script.faults
        if (exact := _restrict_targets(fault.exact or {}, new_names)) is not None
    }
    script = passes.with_details(passes.keep_faults(scripted.script, targets), targets)
    fewer = msgspec.structs.replace(experiment, nodes=len(kept))
    processes = _ProcessMap(experiment, fewer, [node_names(experiment).index(name) for name in kept])
    operations = [
        msgspec.structs.replace(
            operation, process=processes.renumber(int(operation.process)), node=new_names.get(operation.node or "")
        )
        for operation in scripted.script.operations
    ]
    return ScriptedRun(fewer, replace(script, operations=tuple(operations)))


@dataclass(frozen=True)
class _ProcessMap:
    """Renumbers client processes. Process p and its replacements use node p mod n."""

    before: Experiment
    after: Experiment
    kept: Sequence[int]
    """The positions of the remaining nodes."""

    def renumber(self, process: int) -> int:
        workloads = len(self.before.workload)
        process %= self.before.processes * workloads
        lap, position = divmod(process, self.before.nodes)
        new_position = self.kept.index(position) if position in self.kept else 0
        count = self.after.processes * workloads
        return (lap * self.after.nodes + new_position) % count


def _restrict_targets(exact: Mapping[str, Any], names: Mapping[str, str]) -> Mapping[str, Any] | None:
    """Maps a fault's targets to the remaining nodes. Returns None if none are left."""
    targets = dict(exact)
    if STEPS in exact:
        targets[STEPS] = restrict_steps(exact[STEPS], names)
    if "nodes" in exact:
        targets["nodes"] = [names[node] for node in exact["nodes"] if node in names]
    if "groups" in exact:
        groups = [[names[node] for node in group if node in names] for group in exact["groups"]]
        targets["groups"] = [group for group in groups if group]
    if "links" in exact:
        targets["links"] = [
            [names[node] for node in link] for link in exact["links"] if all(node in names for node in link)
        ]
    empty = (
        any(name in targets and not targets[name] for name in ("nodes", "links", STEPS))
        or len(targets.get("groups", (0, 0))) < 2
    )
    return None if empty else targets
