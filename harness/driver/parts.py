"""Creates the parts that work together in every phase of a run, in real or virtual time."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from raftstorm.harness.driver.load.form_trials import FormTrials
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.workload_mix import WorkloadMix
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.driver.recovery.convergence import convergent_mode
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.nemesis.nemesis import Nemesis
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.stated_promises import volatile_roles
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.world import World
from raftstorm.harness.world.load_meter import LoadMeter

log = logging.getLogger("raftstorm")


@dataclass(frozen=True)
class Environment:
    """The world, system and nodes of a run, and the fault capabilities of its backend."""

    world: World
    system: System
    nodes: Sequence[Node]
    capabilities: Capabilities
    forms: FormTrials | None = None
    exits: Callable[[], Sequence[Mapping[str, Any]]] = tuple
    """Returns the servers' exits so far, as run.json stores them."""
    has_crashed: Callable[[], bool] = bool
    show_activity: Callable[[str], object] = lambda text: None
    """Shows what the run is doing at the moment, until the next call."""
    echo: Callable[[str], object] = lambda text: None


class Parts:
    """An environment with the workloads, the nemesis and the interpreter that act on it."""

    def __init__(
        self,
        plan: Plan,
        environment: Environment,
        monitor: Monitor,
        recorder: Recorder,
        manual_faults: Mapping[str, FaultKind],
    ) -> None:
        self.plan, self.monitor, self.recorder = plan, monitor, recorder
        self.world, self.system, self.nodes = environment.world, environment.system, environment.nodes
        self.capabilities, self.forms = environment.capabilities, environment.forms
        self.environment = environment
        self.manual_faults = manual_faults
        """The kinds of fault that a user may request during the run."""
        self.client_nodes = [node for node in self.nodes if node.name in plan.topology.client_nodes]
        experiment = plan.experiment
        options = experiment.workload_options(traits(plan.system))
        options = replace(options, convergent_mode=convergent_mode(plan), nodes=plan.topology.client_nodes)
        self.meter = LoadMeter(self.world.now, has_local_servers=experiment.inventory is None)
        if not plan.backend.simulated:
            recorder.subscribe(self.meter.observe)
        self.mix = WorkloadMix(plan.workloads, experiment, options, plan.script)
        self.nemesis = Nemesis(
            self.world,
            {**manual_faults, **plan.kinds},
            self.capabilities,
            recorder,
            monitor.view,
            plan.topology,
            monitor.leadership,
            volatile_roles=volatile_roles(plan),
        )
        self.interpreter = Interpreter(
            self.world,
            self.mix.client_factory(self.system, self.client_nodes),
            recorder,
            concurrency=self.mix.concurrency,
            call_timeout_s=experiment.call_timeout,
            log=lambda message, error: log.error("%s: %r", message, error, exc_info=error),
            successor_step=self.mix.successor_step,
            forms=self.forms.chooser if self.forms else None,
        )
