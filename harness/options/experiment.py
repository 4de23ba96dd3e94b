"""Experiments: the options that decide what a run does."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Final

import msgspec

from raftstorm.checkers.checker import CHECK_TIME_LIMIT_S
from raftstorm.harness.backends.selection import is_simulator
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.clock import FAULT as CLOCK
from raftstorm.harness.nemesis.schedule import INTERVAL_S, SHAPES, rarity_of
from raftstorm.harness.options.clock_drift import DRIFT_RANGE_PERCENT
from raftstorm.harness.options.load_shapes import DELETES, LARGE_VALUES, LOAD_SHAPES, REREADS
from raftstorm.harness.options.option import DURATION, Heading, Limits, Option, declared_options, seconds
from raftstorm.harness.options.plugin_selection import ALL, NONE, USUAL, select_system
from raftstorm.harness.plugins.client import READ_MODES
from raftstorm.harness.plugins.fault import kind_names
from raftstorm.harness.plugins.node.trigger_steps import FOCUSES
from raftstorm.harness.plugins.system import System, Traits
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.harness.world.random_streams import Fork, parse_fork

COMMON, SYSTEM, FAULTS, LOAD, CHECKS, SIMULATOR, SESSION, OUTPUT = Heading
MAX_NODES: Final = 15
MAX_PROCESSES: Final = 1000
DEFAULT_CONCURRENCY: Final = "2n"
DRIFT_BOUND: Final = 10.0
"""The clock drift, in percent, that nodes tolerate by default."""
MAX_SCENARIO_S: Final = 120.0
"""Each scenario may wait in vain for a recovery, and leave the next one to a fresh cluster."""
SCENARIO_SETTINGS: Final = {
    "snapshot_every_entries": 25, "trailing_entries": 5, "max_entries_per_message": 20, "max_inflight": 2
}  # fmt: skip
"""With these, a few dozen entries make the bundled node take a snapshot, or need several round trips."""


class Experiment(msgspec.Struct, kw_only=True, frozen=True, forbid_unknown_fields=True, rename="kebab"):
    """The options of `raftstorm run`. `loading.read_plan` validates them and resolves keywords such as "all"."""

    # fmt: off
    workload: Annotated[tuple[str, ...], Option(
        COMMON, "Workloads to run concurrently, comma-separated: names, FILE.py:NAME or 'all'.", metavar="NAMES",
        shown_default="register,follower-reads, or the system's own; with clock faults, also those that use clocks",
    )] = ("register", "follower-reads")
    nemesis: Annotated[tuple[str, ...], Option(
        COMMON, "Kinds of fault to inject, comma-separated, 'all' or 'none'. KIND@ROLE targets one role.",
        metavar="NAMES", shown_default="partition, kill, power, pause and clock; a random subset in the simulator",
    )] = (USUAL,)
    nemesis_interval: Annotated[float | None, Option(
        FAULTS, "Mean time between faults of one kind in a timetable, or between a search's episodes.",
        metavar=DURATION, shown_default="episodes on real nodes, otherwise 5s or more", limits=seconds(0.5),
    )] = None
    schedule: Annotated[str | None, Option(
        FAULTS, "A TOML file of scripted faults, and optionally operations, to use instead of random ones.",
        metavar="FILE",
    )] = None
    scenario: Annotated[tuple[str, ...], Option(
        FAULTS, "Raft scenarios to play instead of random faults, comma-separated, or 'all'.",
        metavar="NAMES", repeatable=True,
    )] = ()
    schedule_shape: Annotated[str, Option(
        FAULTS, "'random', or 'swizzled' to hit nodes one after another and heal them in a different order.",
        metavar="SHAPE", choices=("schedule shape", SHAPES),
    )] = "random"
    final_restart: Annotated[bool | None, Option(
        FAULTS, "After the final reads, crash and restart all nodes and read again.",
        shown_default="in the simulator, and when random faults include kill, restart, power or disk",
    )] = None
    final_power_loss: Annotated[bool | None, Option(
        FAULTS, "Cut the power in the final restart, instead of only killing the servers.",
        shown_default="where possible, unless a schedule, or the crashes of --nemesis, lack power faults",
    )] = None
    read_mode: Annotated[str | None, Option(
        LOAD, "How clients read: linearizable, lease, sequential, stale or eventual.",
        metavar="MODE", shown_default="depends on the workload", choices=("read mode", READ_MODES),
    )] = None
    check_reads_as: Annotated[str | None, Option(
        CHECKS, "Check all reads against the guarantee of this read mode.",
        metavar="MODE", shown_default="the mode that each read used",
        choices=("read mode", READ_MODES),
    )] = None
    guarantee: Annotated[str | None, Option(
        CHECKS, "The isolation level that transactions must satisfy, such as read-committed.",
        metavar="LEVEL", shown_default="the system's `isolation`, or strict-serializable",
    )] = None
    cluster: Annotated[str, Option(
        COMMON, "The backend: docker, local (processes), ssh (hosts) or sim (simulator).",
        metavar="BACKEND", shown_default="auto: docker if it is available, otherwise local",
    )] = "docker"
    compose: Annotated[str | None, Option(
        SYSTEM, "Test the unmodified images of this compose file; needs --system.", metavar="FILE",
    )] = None
    compose_override: Annotated[tuple[str, ...], Option(
        SYSTEM, "Further compose files to merge, comma-separated, relative to the directory of the first.",
        metavar="FILES",
    )] = ()
    block_outbound: Annotated[bool | None, Option(
        SYSTEM, "Block and report the connections of the compose file's services to anything outside the test.",
        shown_default="on",
    )] = None
    services: Annotated[tuple[str, ...], Option(
        SYSTEM, "The compose file's nodes, comma-separated: [ROLE=]NAME[+NAME][:PORT], or -NAME to omit one.",
        metavar="NAMES", shown_default="inferred",
    )] = ()
    inventory: Annotated[str | None, Option(
        SYSTEM, "A TOML file that lists the hosts for --cluster ssh.", metavar="FILE",
    )] = None
    swarm: Annotated[bool | None, Option(
        SIMULATOR, "Give each run a random subset and intensity of faults.",
        shown_default="on if all kinds of fault are selected",
    )] = None
    fork: Annotated[tuple[str, ...], Option(
        SIMULATOR, "Reseed the random streams at these times: SECONDS:SALT[:STREAM+...], comma-separated.",
        metavar="FORKS",
    )] = ()
    node_settings: Annotated[tuple[str, ...], Option(
        FAULTS, "Fixed settings of the bundled node, comma-separated, such as max_inflight=1.",
        metavar="NAME=VALUE", shown_default="random in the simulator",
    )] = ()
    focus: Annotated[tuple[str, ...], Option(
        SIMULATOR, "Make random triggers interrupt these protocol windows, comma-separated.",
        metavar="WINDOW:INTERRUPTION", choices=("focus", FOCUSES),
    )] = ()
    system: Annotated[str, Option(
        COMMON, "The system under test: a name, FILE.py or module:NAME.", metavar="SYSTEM",
    )] = "raft"
    param: Annotated[tuple[str, ...], Option(
        SYSTEM, "Set a parameter of the client class. Can be repeated.",
        metavar="NAME=VALUE", verbatim=True, settings=True,
    )] = ()
    plugin: Annotated[tuple[str, ...], Option(
        SYSTEM, "Load a workload, fault or checker that a schedule or a recorded run refers to by name.",
        metavar="FILE.py:NAME", repeatable=True,
    )] = ()
    nodes: Annotated[int, Option(
        COMMON, "Number of nodes.",
        metavar="N", shown_default="5, or as in --compose or --inventory", limits=Limits(1, MAX_NODES),
    )] = 5
    concurrency: Annotated[str | None, Option(
        LOAD, "Clients for each workload; 3n means three per node.",
        metavar="N", shown_default=f"{DEFAULT_CONCURRENCY}; random with --swarm",
    )] = None
    rate: Annotated[float, Option(
        LOAD, "Total operations per second; 0 for no limit.", metavar="N", limits=Limits(0, 1e7, below=True),
    )] = 200.0
    keys: Annotated[int, Option(
        LOAD, "Number of keys that each workload uses at a time.", metavar="N", limits=Limits(1),
    )] = 5
    ops_per_key: Annotated[int, Option(
        LOAD, "Number of operations on a key before the workload moves to a new key.", metavar="N", limits=Limits(1),
    )] = 300
    load_shape: Annotated[tuple[str, ...], Option(
        LOAD, "Vary the load, comma-separated: rereads, deletes, large-values, bursts, groups, cold-data.",
        metavar="NAMES", shown_default="none", choices=("load shape", LOAD_SHAPES),
    )] = ()
    forms: Annotated[tuple[str, ...], Option(
        LOAD, "The client's forms to use beside the plain ones, comma-separated: NAME, -NAME to omit one, or 'plain'.",
        metavar="NAMES", shown_default="all", repeatable=True,
    )] = ()
    lease_ttl: Annotated[float, Option(
        LOAD, "Time to live in the leases workload.", metavar=DURATION, limits=seconds(0.1),
    )] = 1.0
    time_limit: Annotated[float, Option(
        COMMON, "Length of the main phase, such as 10s or 2m.", metavar=DURATION, limits=seconds(1),
    )] = 30.0
    call_timeout: Annotated[float, Option(
        LOAD, "How long a client waits for a response.", metavar=DURATION, limits=seconds(0.05),
    )] = 3.0
    drift: Annotated[float | None, Option(
        FAULTS, "How much faster or slower monotonic clocks run throughout the run.",
        metavar="PERCENT", shown_default="0; random in the simulator",
        limits=Limits(*DRIFT_RANGE_PERCENT, "percent", or_zero=True),
    )] = None
    drift_bound: Annotated[float | None, Option(
        FAULTS, "How much read leases are shortened to allow for drift.",
        metavar="PERCENT", shown_default=f"{DRIFT_BOUND:g}", limits=Limits(0, 100, "percent", below=True),
    )] = None
    sync_delay: Annotated[float | None, Option(
        FAULTS, "How long every sync takes throughout the run, such as 10ms. It puts the nodes' data on faulty disks.",
        metavar=DURATION, limits=Limits(0, 1, "s"),
    )] = None
    min_availability: Annotated[float | None, Option(
        CHECKS, "Fail the run if a smaller share of a workload's operations is served.",
        metavar="PERCENT", limits=Limits(0, 100, "percent"),
    )] = None
    max_outage: Annotated[float | None, Option(
        CHECKS, "Fail the run if an outage lasts longer.", metavar=DURATION, limits=seconds(),
    )] = None
    max_recovery: Annotated[float | None, Option(
        CHECKS, "Fail the run if service takes longer to resume after a fault ends.",
        metavar=DURATION, limits=seconds(),
    )] = None
    failover_timeout: Annotated[float | None, Option(
        CHECKS, "Fail the run if writes stop for longer while one node is away; 0 for the recovery limit.",
        metavar=DURATION, shown_default="the system's `failover_timeout_s`", limits=Limits(0, 86_400, "s"),
    )] = None
    not_promised: Annotated[tuple[str, ...], Option(
        CHECKS, "Promises that the system does not make, comma-separated: NAME, NAME@NODE or NAME@ROLE.",
        metavar="NAMES", repeatable=True,
    )] = ()
    check_timeout: Annotated[float, Option(
        CHECKS, "How long each checker may take before its verdict is unknown. The default is per 100,000 operations.",
        metavar=DURATION, limits=seconds(0.05),
    )] = CHECK_TIME_LIMIT_S
    checker: Annotated[tuple[str, ...], Option(
        CHECKS, "Additional checkers to run, comma-separated.", metavar="NAMES", repeatable=True,
    )] = ()
    expected: Annotated[tuple[str, ...], Option(
        CHECKS, "A known failure for searches to pass over: 'NAME [after WHAT] [with form FORM] [containing TEXT]'. "
        "Can be repeated.",
        metavar="PATTERN", verbatim=True,
    )] = ()
    seed: Annotated[int | None, Option(
        COMMON, "Random seed for the faults and the clients' operations.", metavar="N", shown_default="random",
    )] = None
    runs: Annotated[int, Option(
        COMMON, "Number of runs; --seed is incremented for each.", metavar="N", limits=Limits(1),
    )] = 1
    bug: Annotated[str | None, Option(
        COMMON, "Start the nodes with a deliberate bug (raftstorm bugs).", metavar="NAME",
    )] = None
    node_source: Annotated[str | None, Option(
        SYSTEM, "Run the Raft node from this source directory instead of the bundled one.", metavar="DIR",
    )] = None
    node_command: Annotated[str | None, Option(
        SYSTEM, "Simulate another Raft library through this adapter (raftstorm docs node-protocol).", metavar="COMMAND",
    )] = None
    server: Annotated[str | None, Option(
        SYSTEM, "A server executable to run on the nodes, such as your own build of etcd.", metavar="FILE",
    )] = None
    upgrade_to: Annotated[str | None, Option(
        SYSTEM, "Upgrade the nodes one by one to this executable, or with --compose to this image.",
        metavar="FILE|IMAGE",
    )] = None
    image: Annotated[str | None, Option(
        SYSTEM, "A container image to use for the nodes instead of raftstorm's own.", metavar="IMAGE",
    )] = None
    name: Annotated[str | None, Option(
        OUTPUT, "The run's name.", metavar="NAME", shown_default="the time and the seed",
    )] = None
    results: Annotated[str, Option(OUTPUT, "The directory in which runs are stored.", metavar="DIR")] = "results/runs"
    keep: Annotated[bool, Option(OUTPUT, "Leave the cluster up, and print how to open a shell on each node.")] = False
    tcpdump: Annotated[bool, Option(
        OUTPUT, "Capture the nodes' network traffic (Docker and SSH backends only).",
    )] = False
    interactive: Annotated[bool, Option(
        SESSION, "Control the run with `raftstorm do`. By default it then has no random faults and no time limit.",
    )] = False
    idle_timeout: Annotated[float, Option(
        SESSION, "End an interactive run after this long without a control client.",
        metavar=DURATION,
    )] = 600.0
    opens: Annotated[str | None, Option(
        None, "A stored simulated run to reopen just before its first anomaly. Its options replace all others.",
    )] = None
    # fmt: on

    @property
    def simulated(self) -> bool:
        return is_simulator(self.cluster)

    def select_system(self) -> System:
        """Loads the system with its parameters, and makes the run's own plug-ins available. Raises BadInput."""
        return select_system(self.system, self.param, self.plugin)

    @property
    def forks(self) -> list[Fork]:
        """The parsed `fork` option, sorted by time."""
        return sorted((parse_fork(text) for text in self.fork), key=lambda fork: fork.at_s)

    @property
    def interval_s(self) -> float:
        """The mean time between two faults of one kind, before it is scaled by `rarity`."""
        return INTERVAL_S if self.nemesis_interval is None else self.nemesis_interval

    @property
    def fault_kinds(self) -> tuple[str, ...]:
        """The entries of `nemesis` without their roles."""
        return kind_names(self.nemesis)

    @property
    def untimed_s(self) -> float:
        """An upper bound for the part of the main phase to which the time limit does not apply."""
        return MAX_SCENARIO_S * len(self.scenario)

    @property
    def required_faults(self) -> tuple[str, ...]:
        """The kinds that must take effect. Scenarios use only those that they need."""
        return () if self.scenario else self.fault_kinds

    @property
    def rarity(self) -> float:
        """The factor by which the fault interval grows when many kinds of fault are selected.

        It is 1 if the user or swarm testing sets the interval."""
        return 1.0 if self.swarm or self.nemesis_interval is not None else rarity_of(len(self.fault_kinds))

    def stored_options(self) -> dict[str, Any]:
        """Returns the options as they are stored in run.json, with defaults filled in."""
        options: dict[str, Any] = msgspec.to_builtins(self)
        return {**options, "concurrency": self.concurrency or DEFAULT_CONCURRENCY}

    @property
    def processes(self) -> int:
        """The number of client processes per workload."""
        return parse_concurrency(self.concurrency or DEFAULT_CONCURRENCY, self.nodes) + self.rereaders

    @property
    def rereaders(self) -> int:
        """How many of the `processes` only reread keys."""
        return self.nodes if REREADS in self.load_shape else 0

    @property
    def node_config(self) -> dict[str, Any]:
        """Node settings that differ from the defaults."""
        drift = {} if self.drift_bound is None else {"clock_drift_bound": self.drift_bound / 100}
        return {**(SCENARIO_SETTINGS if self.scenario else {}), **drift}

    @property
    def node_setting_values(self) -> dict[str, float]:
        """`node_settings` by name. Raises BadInput."""
        values = {}
        for setting in self.node_settings:
            name, _, text = setting.partition("=")
            try:
                values[name] = msgspec.json.decode(text, type=int | float)
            except msgspec.DecodeError:
                raise BadInput(f"The node setting {name} must be a non-negative number, not {text!r}.") from None
        return values

    @property
    def lease_share(self) -> float | None:
        """The fraction of a lease's duration that is guaranteed, such as 0.9 if nodes allow for 10% of drift.

        It is None if the run's clocks drift by more than the nodes allow for."""
        guaranteed = 1 - (DRIFT_BOUND if self.drift_bound is None else self.drift_bound) / 100
        on_fastest_clock = 1 / (1 + (self.drift or 0) / 100)
        return guaranteed if on_fastest_clock >= guaranteed else None

    def workload_options(self, declared: Traits) -> WorkloadOptions:
        """Returns the options for the workloads, on a system that declares these traits."""
        return WorkloadOptions(
            read_mode=self.read_mode,
            check_reads_as=self.check_reads_as,
            isolation=self.guarantee,
            keys=self.keys,
            ops_per_key=self.ops_per_key,
            call_timeout_s=self.call_timeout,
            at_least_once=declared.at_least_once,
            varies_transactions=declared.isolation is not None,
            idempotent=declared.idempotent,
            broker_operations=declared.broker_operations,
            omitted_operations=declared.omitted_operations,
            watches_changes=declared.watches_changes,
            renews_leases=declared.renews_leases,
            lease_share=self.lease_share,
            lease_ttl_s=self.lease_ttl,
            extra_checkers=self.checker,
            keys_outlive_outages=REREADS in self.load_shape,
            deletes=DELETES in self.load_shape,
            max_value_bytes=declared.max_value_bytes if LARGE_VALUES in self.load_shape else 0,
        )


INTERACTIVE_DEFAULTS: Final[Mapping[str, Any]] = {"nemesis": [NONE], "time-limit": 86_400}
"""Option defaults of an interactive run."""
INTERACTIVE_SIM_DEFAULTS: Final[Mapping[str, Any]] = {**INTERACTIVE_DEFAULTS, "rate": 10.0}
"""Option defaults of an interactive simulation. The rate is low so that users can follow single messages."""
BOOKKEEPING_OPTIONS: Final = ("runs", "name", "results", "keep")
"""Options that do not affect what happens in a run."""
OPTIONS: Final = declared_options(Experiment)
OPTION_NAMES: Final = tuple(OPTIONS)
"""The keys of run.json's options."""


def changed_options(experiment: Experiment, left_out: Sequence[str] = ()) -> dict[str, Any]:
    """Returns the options that differ from their defaults."""
    given, defaults = msgspec.to_builtins(experiment), msgspec.to_builtins(Experiment())
    if experiment.interactive and "interactive" not in left_out:
        defaults |= INTERACTIVE_SIM_DEFAULTS if experiment.simulated else INTERACTIVE_DEFAULTS
    if _must_name_workloads(experiment, left_out):
        defaults["workload"] = None
    return {name: value for name, value in given.items() if name not in left_out and value != defaults[name]}


def to_flags(experiment: Experiment, left_out: Sequence[str] = ()) -> list[str]:
    """Returns the `raftstorm run` flags for all options that differ from their defaults."""
    options = changed_options(experiment, left_out)
    return [word for name, value in options.items() for word in option_flags(OPTIONS[name], value)]


def _must_name_workloads(experiment: Experiment, left_out: Sequence[str]) -> bool:
    """A run with clock faults adds workloads unless it is given some. Scenarios and swarms add none."""
    if experiment.scenario or (experiment.swarm and "swarm" not in left_out):
        return False
    replays_manual_faults = experiment.interactive and "interactive" in left_out
    may_skew_clocks = not {CLOCK.name, USUAL, ALL}.isdisjoint(experiment.fault_kinds)
    return may_skew_clocks or replays_manual_faults


def run_command(experiment: Experiment, left_out: Sequence[str] = ()) -> str:
    """Returns the command line that repeats one run of a batch."""
    left_out = (*BOOKKEEPING_OPTIONS, *left_out)
    if not experiment.simulated:
        left_out = (*left_out, "swarm")
    return shlex.join(["raftstorm", "run", *to_flags(experiment, left_out)])


def option_flags(option: Option, value: Any) -> list[str]:
    name = option.name
    if option.verbatim:
        return [word for setting in value for word in (f"--{name}", setting)]
    if isinstance(value, bool):
        return [f"--{'' if value else 'no-'}{name}"]
    if isinstance(value, list | tuple):
        return [f"--{name}", ",".join(value) or NONE]
    return [f"--{name}", str(value)]


def parse_concurrency(text: str, nodes: int) -> int:
    """Parses a process count: "20" means 20, and "2n" means two per node. Raises BadInput."""
    match = re.fullmatch(r"(\d+)(n?)", text.strip())
    count = int(match[1]) if match else 0
    if match and match[2]:
        count *= nodes
    if not 1 <= count <= MAX_PROCESSES:
        raise BadInput(
            f"Invalid concurrency {text!r}: give a number from 1 to {MAX_PROCESSES}, or a multiple "
            "of the nodes such as 2n."
        )
    return count
