"""Turns the plan of a simulation into one that can reach its failure whatever the node's timing.

A schedule fits the timing of the node that failed, and a shrunk one has no slack at all: it kills n3 at 0.9 s because
n3 has just voted, and ends at 1 s. A node that votes later passes every variant of that run, and still has the bug.
Random faults over a longer time do not depend on when things happen.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from raftstorm.harness.batch.simulation_task import DEFAULTS
from raftstorm.harness.checking.stored_run import parse_options
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.provenance.stored_code import Origin, require_trusted
from raftstorm.harness.run.planning import read_plan
from raftstorm.results.storage.store import RunFolder

MIN_LENGTH_S: Final = DEFAULTS["time-limit"]
_LOST_IN_SHRINKING: Final = (
    *("time-limit", "final-restart", "nodes", "node-settings", "fork"),
    *("workload", "concurrency", "read-mode"),
    *("nemesis", "nemesis-interval", "swarm", "focus"),
)
"""The options that shrinking reduces, or replaces with what a swarm has chosen."""


def unshrunk_options(source: RunFolder, experiment: Experiment) -> dict[str, Any]:
    """Returns what to store with the result of shrinking `source`, which may itself be such a result."""
    options = msgspec.to_builtins(experiment) | source.info().unshrunk
    return {name: options[name] for name in _LOST_IN_SHRINKING}


def open_ended_plan(folder: RunFolder, replay: Plan, overrides: Mapping[str, Any]) -> Plan:
    """Returns `replay` with random faults and operations, and with the options from before it was shrunk.

    Without such options, the faults are of the kinds in its schedule. Raises RaftstormError."""
    if replay.experiment.scenario:  # a scenario waits for the nodes, however slow they are
        return replay
    run = folder.info()
    restorable = run.unshrunk.keys() & _LOST_IN_SHRINKING
    restored = {name: run.unshrunk[name] for name in restorable if name not in overrides}
    if not restored and replay.script is None and replay.experiment.time_limit >= MIN_LENGTH_S:
        return replay
    require_trusted(restored, overrides, Origin.of_run(folder))
    options = msgspec.to_builtins(replay.experiment) | restored
    experiment = parse_options(msgspec.structs.replace(run, options=options))
    options["time-limit"] = max(experiment.time_limit, MIN_LENGTH_S)
    del options["schedule"]
    return read_plan(options)
