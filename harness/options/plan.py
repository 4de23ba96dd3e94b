"""The plan of a run, and the two things from which it follows: the `Request` and the `Facts`.

run/planning.py reads both, and `resolve` in run/resolution.py makes the plan. The plan keeps them, so that it can be
made again when the cluster contradicts what was assumed.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Annotated, Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.faults.effects import CRASHES, Effect
from raftstorm.harness import plugins
from raftstorm.harness.backends.selection import load_backend
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.by_role import by_role
from raftstorm.harness.nemesis.clock import FAULT as CLOCK
from raftstorm.harness.nemesis.commands import load_kinds
from raftstorm.harness.nemesis.node_trigger import MAX_ARMED, action_kinds
from raftstorm.harness.nemesis.power import FAULT as POWER
from raftstorm.harness.nemesis.schedule import RANDOM
from raftstorm.harness.nemesis.trigger import is_triggered
from raftstorm.harness.nemesis.variant_subset import restrict_variants
from raftstorm.harness.options.clock_drift import clock_rates
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plugin_selection import ALL, USUAL
from raftstorm.harness.plugins.backend import DISK_CAPABILITIES, Backend, Limitation
from raftstorm.harness.plugins.fault import FaultKind, any_declares, stage_of
from raftstorm.harness.plugins.session import unsupported_capabilities
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.plugins.topology import (
    AssignsRoles,
    Topology,
    numbered_nodes,
    parse_selection,
    with_role_leaders,
)
from raftstorm.harness.plugins.workload import Workload
from raftstorm.harness.schedules import Script
from raftstorm.harness.world.random_streams import stream


class RecordedCommand(msgspec.Struct, frozen=True, rename={"words": "do"}):
    """An interactive command of a simulated run, issued at virtual time `at_ns` after `event` simulator events."""

    event: int
    at_ns: int
    words: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]


class Share(NamedTuple):
    """The file through which several clusters divide the work of one experiment, and this run's name in it."""

    path: Path
    run: str


MIN_EPISODES_S: Final = 20


@dataclass(frozen=True, kw_only=True)
class Request:
    """What the user or a command asks for, with every file read. It can be sent to another process."""

    experiment: Experiment
    """Its workloads and scenarios are names, but `nemesis` may be a keyword, and the backend decides on the nodes."""
    script: Script | None = None
    """The schedule that replaces random faults."""
    may_add_workloads: bool = False
    """True if nobody has chosen the workloads, so that random faults may bring those that observe them."""
    server: bytes | None = field(default=None, repr=False)
    """The content of the `--server` executable."""
    upgrade: bytes | None = field(default=None, repr=False)
    """The content of the `--upgrade-to` executable. A backend that provides the servers reads that option itself."""
    commands: Sequence[RecordedCommand] | None = None
    """The commands that stand in for the user when a simulated run is replayed."""
    runs_to_end: bool = False
    """True for a simulation whose outcome is known, and which is repeated to store it. Only an abort ends it early."""
    same_seed: bool = False
    """Whether all runs of a series use one seed, instead of consecutive ones."""
    cluster_name: str | None = None
    """Replaces the run's name as the name of its cluster, which must be unique on the machine."""
    share: Share | None = None
    """Set if other clusters may take some of its work."""
    command: str | None = None
    """The command that the run records, if that is not the command line of this process."""
    keeps_sources: bool = False
    """Whether to store the code and the settings that a bug report quotes. They may contain passwords."""
    traces_node: bool = False
    """Whether real nodes record which of the `--node-source` they run."""

    @property
    def fault_keyword(self) -> str | None:
        """The keyword with which `--nemesis` asks for whatever faults are possible, or None if the faults are named."""
        if self.script is None and list(self.experiment.nemesis) in ([ALL], [USUAL]):
            return self.experiment.nemesis[0]
        return None


class Correction(NamedTuple):
    """How a starting cluster has contradicted the topology that its backend had guessed."""

    guessed: Topology
    changes: Sequence[str]
    """What is different, for the user."""
    services: tuple[str, ...]
    """The value of `--services` that selects the observed topology."""
    left_out: Mapping[str, str]
    """Why each service that is no node was taken for none, or has turned out to be none."""


@dataclass(frozen=True, kw_only=True)
class Facts:
    """What is known about the cluster and its machines. The fields with defaults are learnt by starting it."""

    backend: Backend
    topology: Topology
    limitations: Mapping[str, Limitation]
    """The capabilities that the backend, the system or the options rule out."""
    correction: Correction | None = None
    free_name: str | None = None
    """The name of the cluster, if another one has the name that was meant for it."""
    disk_problem: str | None = None
    """Why the servers cannot use faulty disks. It completes "The run had no power faults, because ..."."""
    clock_problem: str | None = None
    """Why the servers have no clocks of their own."""

    @property
    def learnt_limitations(self) -> dict[str, Limitation]:
        limitations: dict[str, Limitation] = {}
        if self.disk_problem:
            limitations |= dict.fromkeys(DISK_CAPABILITIES, Limitation("This run", self.disk_problem, here=True))
        if self.clock_problem:
            limitations[CLOCK.needs] = Limitation("This system", self.clock_problem, here=True)
        return limitations


@dataclass(frozen=True, kw_only=True)
class Plan:
    """Everything needed to execute a run."""

    request: Request
    facts: Facts
    experiment: Experiment
    """The options of the request, with names for all keywords, and with what the backend has decided."""
    system: System
    workloads: Sequence[Workload]
    kinds: Mapping[str, FaultKind]
    faulty_disks: bool
    """Whether the nodes' data must be on disks that support fault injection."""
    loses_setup: bool = False
    """True if its crashes erase what the clients need, by the settings of every server."""

    def with_options(self, **options: Any) -> Plan:
        """Replaces options, such as the seed, in the plan and in its request. The rest of the plan stays as it is."""
        plan = self.with_request(experiment=msgspec.structs.replace(self.request.experiment, **options))
        return replace(plan, experiment=msgspec.structs.replace(self.experiment, **options))

    def with_request(self, **fields: Any) -> Plan:
        """Replaces fields of the request on which no other part of the plan depends, such as `command`."""
        return replace(self, request=replace(self.request, **fields))

    @property
    def backend(self) -> Backend:
        return self.facts.backend

    @property
    def topology(self) -> Topology:
        return self.facts.topology

    @property
    def limitations(self) -> Mapping[str, Limitation]:
        """The capabilities that the run cannot use."""
        return {**self.facts.limitations, **self.facts.learnt_limitations}

    @property
    def script(self) -> Script | None:
        return self.request.script

    @property
    def requested_faults(self) -> tuple[str, ...]:
        """The value of `--nemesis` with which another process makes this plan.

        On real nodes a keyword stays, because only with it may the run do without faults that turn out not to work."""
        if self.request.fault_keyword and not self.backend.simulated:
            return self.request.experiment.nemesis
        return self.experiment.nemesis

    @property
    def has_default_disks(self) -> bool:
        """Whether the run has faulty disks although the user has asked for nothing that needs them."""
        if not self.faulty_disks or self.experiment.sync_delay is not None or self.experiment.final_power_loss:
            return False
        if DISK_CAPABILITIES.isdisjoint(kind.needs for kind in self.kinds.values()):
            return True  # they serve the final restart, or a user who may ask for such faults
        return self.request.fault_keyword is not None

    @property
    def node_names(self) -> list[str]:
        return self.topology.names

    @property
    def final_power_loss(self) -> bool:
        """Whether a final restart, if there is one, cuts the power, instead of only killing the servers."""
        if self.experiment.final_restart is False:
            return False
        if self.experiment.final_power_loss is not None:
            return self.experiment.final_power_loss
        if any_declares(self.kinds.values(), Effect.LOSES_UNSYNCED_DATA):
            return True
        # Whoever has chosen the faults of a schedule, or crashes that keep the page cache, gets no harsher ones.
        has_own_crashes = self.script is not None or any(any_declares(self.kinds.values(), each) for each in CRASHES)
        if has_own_crashes or self.backend.simulated or not self.experiment.final_restart:
            return False
        return POWER.needs in self.backend.capabilities and POWER.needs not in self.limitations

    @property
    def system_options(self) -> dict[str, Any]:
        """The options that are passed to the system plug-in."""
        experiment = self.experiment
        return {
            "source": experiment.node_source,
            "traced": self.request.traces_node,
            "bug": experiment.bug,
            "small_files": self.faulty_disks,
            "config": experiment.node_config | experiment.node_setting_values,
            "needs": {need for workload in self.workloads for need in getattr(workload, "needs", ())},
            "programs": [path for path in (experiment.server, experiment.upgrade_to) if path is not None],
        }

    @property
    def clock_rates(self) -> dict[str, float]:
        """Each real node's clock rate under `--drift`, derived from the seed. It is empty if clocks do not drift."""
        experiment = self.experiment
        if not experiment.drift or self.backend.simulated:
            return {}
        return clock_rates(self.node_names, experiment.drift, stream(experiment.seed or 0, "drift"))


def create_plan(experiment: Experiment, script: Script | None = None) -> Plan:
    """Builds a plan from the options of another plan, without validating them again. Raises BadInput."""
    if script is not None:
        experiment = msgspec.structs.replace(experiment, nemesis=script.kinds)
    system = experiment.select_system()
    backend = load_backend(experiment.cluster, experiment.compose)(msgspec.to_builtins(experiment), system)
    return assemble_plan(Request(experiment=experiment, script=script), read_facts(experiment, backend), experiment)


def read_facts(experiment: Experiment, backend: Backend) -> Facts:
    """Finds out what can be known without starting a cluster. Raises BadInput or CannotRun."""
    return Facts(backend=backend, topology=_read_topology(backend), limitations=find_limitations(experiment, backend))


def assemble_plan(request: Request, facts: Facts, experiment: Experiment) -> Plan:
    """Loads the workloads and the faults that the resolved options name, and decides on the disks. Raises BadInput."""
    backend = facts.backend
    if request.script is not None:
        experiment = msgspec.structs.replace(experiment, focus=())
    kinds = load_kinds(experiment.fault_kinds)
    kinds |= load_kinds(_trigger_actions(kinds, request.script, backend))
    plan = Plan(
        request=request,
        facts=facts,
        experiment=experiment,
        system=backend.system,
        workloads=[plugins.load("workload", name) for name in experiment.workload],
        kinds=kinds,
        faulty_disks=False,
    )
    optional = optional_capabilities(experiment, backend, plan.limitations)
    needed = {kind.needs for kind in kinds.values()}
    if plan.final_power_loss:
        needed.add(POWER.needs)
    faulty_disks = backend.uses_faulty_disks(needed, optional)
    kinds = restrict_variants(kinds, supported_variants(backend, faulty_disks=faulty_disks))
    return replace(plan, kinds=by_role(kinds, plan.topology, experiment.nemesis), faulty_disks=faulty_disks)


def _trigger_actions(kinds: Mapping[str, FaultKind], script: Script | None, backend: Backend) -> list[str]:
    """Returns the kinds of fault that a run's triggers start. Raises BadInput if the backend cannot run a trigger."""
    names = [name for name, kind in kinds.items() if is_triggered(kind)]
    if script is None:
        return action_kinds([None] * len(names), simulated=backend.simulated)  # None stands for a random trigger
    triggers = [span for span in script.spans if span.fault.kind in names]
    if not backend.simulated:
        for span in triggers:
            armed = [other for other in triggers if other.at_s <= span.at_s < other.until_s]
            if len(armed) > MAX_ARMED:
                raise BadInput(f"The schedule has more than {MAX_ARMED} triggers at {span.at_s:g} s: remove some.")
    return action_kinds([span.fault.exact for span in triggers], simulated=backend.simulated)


def _read_topology(backend: Backend) -> Topology:
    """Returns the backend's nodes with the roles that the system gives them. Raises BadInput."""
    nodes, system = list(backend.topology()), backend.system
    topology = Topology(system.assign_roles(nodes) if isinstance(system, AssignsRoles) else nodes)
    if topology.names != (names := list(backend.node_names())):
        raise BadInput(f"The topology must list the nodes {', '.join(names)}, not {', '.join(topology.names)}.")
    commands, roles = traits(system).leader_commands, sorted({node.role for node in topology})
    for role in commands:
        if role not in roles and not backend.other_services():  # the role may be a service that is not a node
            raise plugins.unknown("role in leader_commands", role, roles)
    return with_role_leaders(topology, commands)


def find_limitations(experiment: Experiment, backend: Backend) -> dict[str, Limitation]:
    """Returns the limitations of a run, keyed by the name of the unavailable capability."""
    by_system = unsupported_capabilities(backend.system)
    limitations = {needs: Limitation(f"--system {experiment.system}", reason) for needs, reason in by_system.items()}
    limitations |= backend.limitations()
    for needs, reason in backend.unavailable().items():
        limitations[needs] = Limitation(f"--cluster {experiment.cluster}", reason, here=True)
    if experiment.upgrade_to is None:
        limitations["upgrades"] = Limitation("This run", "give --upgrade-to with the new executable or image")
    if experiment.drift and not backend.simulated:
        reason = "a drifting server's wall clock follows its monotonic clock and cannot be set separately"
        limitations["clocks"] = Limitation("A run with --drift", reason)
    return limitations


def supported_variants(backend: Backend, *, faulty_disks: bool) -> Mapping[str, tuple[str, ...]]:
    """Returns the prefixes of the fault variants, for each capability that the backend or system offers in part."""
    return {**backend.variants(faulty_disks=faulty_disks), **traits(backend.system).fault_variants}


def optional_capabilities(experiment: Experiment, backend: Backend, limitations: Collection[str]) -> set[str]:
    """Returns the capabilities to prepare because the user of an interactive run may ask for them."""
    return set(backend.capabilities).difference(limitations) if experiment.interactive else set()


def node_names(experiment: Experiment) -> list[str]:
    """Returns the names of a simulated or compose run's nodes, for callers that have no plan."""
    selected, _ = parse_selection(experiment.services)
    return [entry.name for entry in selected] or numbered_nodes(experiment.nodes)


def draws_episodes(experiment: Experiment) -> bool:
    """Returns True if random faults come as episodes, and False if they follow a timetable.

    A user may ask for a timetable. The simulator has triggers instead, and an upgrade is spread over the run's time.
    A short run has time for every kind of fault only if they overlap."""
    asks_for_timetable = experiment.nemesis_interval is not None or experiment.schedule_shape != RANDOM
    if experiment.time_limit < MIN_EPISODES_S:
        return False
    if asks_for_timetable or experiment.simulated or experiment.interactive or experiment.scenario:
        return False
    kinds = load_kinds(experiment.fault_kinds)
    return bool(kinds) and not any(map(stage_of, kinds.values()))
