"""Experiments: the options that decide what a run does."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from raftstorm.harness import plugins
from raftstorm.harness.cluster.docker import fuse
from raftstorm.harness.cluster.local import frail
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.schedule import INTERVAL_S, rarity_of
from raftstorm.harness.run.checking.budgets import TIME_LIMIT_S
from raftstorm.harness.run.config.backends import needs_faulty_disks
from raftstorm.harness.run.config.selection import NONE, USUAL
from raftstorm.harness.system import traits
from raftstorm.harness.workload import WorkloadOptions
from raftstorm.harness.world.streams import Fork, parse_fork

MAX_PROCESSES: Final = 1000
DEFAULT_CONCURRENCY: Final = "2n"
DRIFT_BOUND: Final = 10.0
"""Percent by which nodes expect their clocks to run apart unless they are told otherwise."""


class Experiment(msgspec.Struct, kw_only=True, frozen=True, forbid_unknown_fields=True, rename="kebab"):
    """The options of `raftstorm run`. A plan's were read and checked (reading.py)."""

    workload: tuple[str, ...] = ("register", "follower-reads")
    """They run together, each with processes of its own. In a plan, names: not "all"."""
    nemesis: tuple[str, ...] = (USUAL,)
    """Kinds of fault. In a plan, names: not "usual", "all" and "none"."""
    nemesis_interval: float | None = None
    """Mean seconds between the beginnings of two faults of one kind. None: 5, and more for many kinds."""
    schedule: str | None = None
    """A file with the run's timeline. In a plan, its kinds of fault stand in the place of `nemesis`."""
    schedule_shape: str = "random"
    """Of a schedule that is drawn (harness.nemesis.schedule.SHAPES)."""
    read_mode: str | None = None
    """None: each workload's own."""
    judge_reads: str | None = None
    """The read mode by whose promise all reads are judged, to see what another mode is worth. None: each by its own."""
    cluster: str = "docker"
    """Where the nodes are: docker, local (processes), ssh (hosts of an inventory), or sim (virtual time). The command's
    default, auto, is one of them by the time that there is an experiment (harness.run.deploy.chosen_cluster)."""
    inventory: str | None = None
    """ssh: the file that names the hosts."""
    swarm: bool | None = None
    """sim: each run draws which of the kinds of fault are possible, and how strong. None: where all were asked for.
    In a plan, one or the other."""
    fork: tuple[str, ...] = ()
    """sim: from when on which streams of choices go on differently (harness.world.streams.parse_fork)."""
    system: str = "raft"
    nodes: int = 5
    """ssh: the first so many hosts; all where no number is given."""
    concurrency: str | None = None
    """Client processes of each workload. None: `DEFAULT_CONCURRENCY`, but what a swarm draws."""
    rate: float = 200.0
    """Operations a second, all processes together. 0: as fast as they can."""
    keys: int = 5
    ops_per_key: int = 300
    time_limit: float = 30.0
    """Seconds of the main phase: quiet beginning and faults."""
    call_timeout: float = 3.0
    """Seconds after which a client gives up on an answer."""
    drift: float | None = None
    """Percent by which nodes' monotonic clocks run fast or slow (drift.py). None: they are true; sim: drawn."""
    drift_bound: float | None = None
    """Percent by which the nodes' read leases are shorter, for clocks that run apart. None: the node's own."""
    least_served: float | None = None
    """Percent of each workload's operations. Of this and the next two, None: told, and no limit."""
    longest_gap: float | None = None
    """Seconds in which nothing of a workload is served."""
    longest_recovery: float | None = None
    """Seconds from the end of a fault, with no other in force, until operations and writes are served again."""
    judge_time_limit: float = TIME_LIMIT_S
    """Seconds that each checker may take before its verdict is unknown."""
    checker: tuple[str, ...] = ()
    """Checkers that judge the run beside those of its workloads (own_checkers.py)."""
    seed: int | None = None
    runs: int = 1
    bug: str | None = None
    node_source: str | None = None
    server: str | None = None
    """A file: the program that the system's nodes run, in the place of an installed one (own_server.py)."""
    image: str | None = None
    name: str | None = None
    results: str = "results/runs"
    keep: bool = False
    tcpdump: bool = False
    """Each node's traffic is kept with the run."""
    steered: bool = False
    """Somebody asks for faults while the run goes on, and ends it: nothing is drawn unless `nemesis` says so, and all
    that can be done to nodes is made ready."""
    unattended: float = 600.0
    """Seconds after which a steered run ends in order, if nobody is at its door."""
    opens: str | None = None
    """sim, steered: the folder of a stored run that goes on from just before its first contradiction. Its own options
    stand in the place of all others (harness/live/virtual/opening.py)."""

    @property
    def forks(self) -> list[Fork]:
        """In the order of their times."""
        return sorted((parse_fork(text) for text in self.fork), key=lambda fork: fork.at_s)

    @property
    def interval_s(self) -> float:
        """Between two faults of one kind, as long as there are few kinds."""
        return INTERVAL_S if self.nemesis_interval is None else self.nemesis_interval

    @property
    def rarity(self) -> float:
        """How many such intervals there are between them. It is 1 where an interval was asked for, and a swarm draws
        itself how crowded a run is."""
        return 1.0 if self.swarm or self.nemesis_interval is not None else rarity_of(len(self.nemesis))

    def stored_options(self) -> dict[str, Any]:
        """The options as a run keeps them: with what it really has where nothing was asked for."""
        told: dict[str, Any] = msgspec.to_builtins(self)
        return {**told, "concurrency": self.concurrency or DEFAULT_CONCURRENCY}

    @property
    def drifts(self) -> bool:
        """Whether real servers' clocks do."""
        return bool(self.drift) and self.cluster != "sim"

    @property
    def processes(self) -> int:
        """Of each workload."""
        return parse_concurrency(self.concurrency or DEFAULT_CONCURRENCY, self.nodes)

    @property
    def system_options(self) -> dict[str, Any]:
        """Of a plan's experiment."""
        return {
            "source": self.node_source,
            "bug": self.bug,
            "small_files": self.faulty_disks,
            "config": self.node_config,
        }

    @property
    def faulty_disks(self) -> bool:
        """Whether nodes' data are to lie on disks that can fail."""
        if self.steered:
            return self.cluster == "docker" and not fuse.is_missing()
        if self.cluster == "local" and frail.why_not():
            return False
        return needs_faulty_disks(self.nemesis)

    @property
    def node_config(self) -> dict[str, Any]:
        """Settings of the bundled node, beside those that every run has."""
        return {} if self.drift_bound is None else {"clock_drift_bound": self.drift_bound / 100}

    @property
    def lease_share(self) -> float | None:
        """See WorkloadOptions. A clock that runs fast by a tenth counts a second in 0.91 s."""
        share = 1 - (DRIFT_BOUND if self.drift_bound is None else self.drift_bound) / 100
        return share if 1 / (1 + (self.drift or 0) / 100) >= share else None

    @property
    def workload_options(self) -> WorkloadOptions:
        return WorkloadOptions(
            read_mode=self.read_mode,
            judge_reads=self.judge_reads,
            keys=self.keys,
            ops_per_key=self.ops_per_key,
            call_timeout_s=self.call_timeout,
            at_least_once=traits(plugins.load("system", self.system)).at_least_once,
            lease_share=self.lease_share,
        )


STEERED_DEFAULTS: Final[Mapping[str, Any]] = {"nemesis": [NONE], "time-limit": 86_400}
"""What a steered run has where nothing was asked for."""
STEERED_SIM_DEFAULTS: Final[Mapping[str, Any]] = {**STEERED_DEFAULTS, "rate": 10.0}
"""The same in virtual time, where people follow single messages."""
OPTION_NAMES: Final = tuple(field.encode_name for field in msgspec.structs.fields(Experiment))


def to_flags(experiment: Experiment, left_out: Sequence[str] = ()) -> list[str]:
    """The options of `raftstorm run` that make this experiment: those in which it differs from the defaults."""
    given, defaults = msgspec.to_builtins(experiment), msgspec.to_builtins(Experiment())
    if experiment.steered and "steered" not in left_out:
        defaults |= STEERED_SIM_DEFAULTS if experiment.cluster == "sim" else STEERED_DEFAULTS
    return [
        word
        for name, value in given.items()
        if name not in left_out and value != defaults[name]
        for word in _flag(name, value)
    ]


def _flag(name: str, value: Any) -> list[str]:
    if isinstance(value, bool):
        return [f"--{'' if value else 'no-'}{name}"]
    if isinstance(value, list | tuple):
        return [f"--{name}", ",".join(value) or NONE]
    return [f"--{name}", str(value)]


def parse_concurrency(text: str, nodes: int) -> int:
    """ "20" is 20 processes, "2n" two for each node. Raises BadInput."""
    match = re.fullmatch(r"(\d+)(n?)", text.strip())
    count = int(match[1]) * (nodes if match[2] else 1) if match else 0
    if not 1 <= count <= MAX_PROCESSES:
        raise BadInput(
            f"A concurrency of {text!r} cannot work: give a number from 1 to {MAX_PROCESSES}, or a multiple "
            "of the nodes such as 2n."
        )
    return count
