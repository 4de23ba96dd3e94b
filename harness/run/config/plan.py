"""The plan of a run: all that was read and looked up before it starts, and that everything else is handed."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import msgspec

from raftstorm.harness import plugins
from raftstorm.harness.nemesis.coincidences import Occasion
from raftstorm.harness.nemesis.commands import load_kinds
from raftstorm.harness.nemesis.fault import FaultKind
from raftstorm.harness.nemesis.some_variants import possible
from raftstorm.harness.run.config.backends import limited_variants
from raftstorm.harness.run.config.clock_drift import clock_rates
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.script import Script
from raftstorm.harness.workload import Workload
from raftstorm.harness.world.streams import stream

if TYPE_CHECKING:
    from raftstorm.harness.cluster.hosts.inventory import Inventory


@dataclass(frozen=True)
class Plan:
    """What happens in a run, and where. `inventory`: the hosts that the nodes are on; None: they are on none. `script`:
    the faults, and perhaps the operations, that somebody wrote down: nothing is drawn. `server`: the program that its
    nodes run, if it brings one."""

    experiment: Experiment
    workloads: Sequence[Workload]
    kinds: Mapping[str, FaultKind]
    inventory: Inventory | None = None
    script: Script | None = None
    server: bytes | None = field(default=None, repr=False)
    occasions: Sequence[Occasion] = ()
    """Coincidences of faults that are this run's own."""

    @property
    def node_names(self) -> list[str]:
        return node_names(self.experiment, self.inventory)

    @property
    def clock_rates(self) -> dict[str, float]:
        """Of real servers whose clocks drift: by node, as the seed says."""
        experiment = self.experiment
        if not experiment.drifts:
            return {}
        return clock_rates(self.node_names, experiment.drift or 0.0, stream(experiment.seed or 0, "drift"))


def create_plan(experiment: Experiment, script: Script | None = None, inventory: Inventory | None = None) -> Plan:
    """Of an experiment that was read before (reading.py): no file is read. The faults of a script stand in the place of
    the experiment's. Raises BadInput for plug-ins that there are not."""
    if script is not None:
        experiment = msgspec.structs.replace(experiment, nemesis=script.kinds)
    workloads = [plugins.load("workload", name) for name in experiment.workload]
    kinds = possible(
        load_kinds(experiment.nemesis), limited_variants(experiment.cluster, frail_disks=experiment.faulty_disks)
    )
    return Plan(experiment, workloads, kinds, inventory, script)


def node_names(experiment: Experiment, inventory: Inventory | None = None) -> list[str]:
    """Hosts have names of their own."""
    return [f"n{number}" for number in range(1, experiment.nodes + 1)] if inventory is None else list(inventory.names)
