"""What cannot work is refused, in one sentence, before anything is started."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raftstorm.harness import plugins
from raftstorm.harness.client import READ_MODES
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.schedule import SHAPES
from raftstorm.harness.run.config.backends import (
    BACKEND_CAPABILITIES,
    TCPDUMP_BACKENDS,
    available_capabilities,
    unavailable_reason,
)
from raftstorm.harness.run.config.clock_drift import DRIFT_RANGE_PERCENT
from raftstorm.harness.run.config.experiment import DEFAULT_CONCURRENCY, Experiment, parse_concurrency
from raftstorm.harness.run.config.limitations import Limitation, missing_root_reason
from raftstorm.harness.run.config.server_binary import check_accepts_binary
from raftstorm.harness.system import traits
from raftstorm.harness.world.streams import parse_fork

if TYPE_CHECKING:
    from raftstorm.harness.cluster.hosts.inventory import Inventory

MAX_SECONDS: Final = 10_000_000
"""Of every option that takes seconds."""
MAX_NODES: Final = 15


def check(experiment: Experiment, inventory: Inventory | None) -> None:
    """All but its workloads and faults, whose names are resolved later. `inventory`: all hosts there are. Raises
    BadInput."""
    _check_numbers(experiment)
    _check_choices(experiment, inventory)


def _check_numbers(experiment: Experiment) -> None:
    if not 1 <= experiment.nodes <= MAX_NODES:
        raise BadInput(f"A cluster of {experiment.nodes} nodes cannot work: --nodes takes 1 to {MAX_NODES}.")
    for name, least in (
        ("time-limit", 1),
        ("nemesis-interval", 0.5),
        ("call-timeout", 0.05),
        ("judge-time-limit", 0.05),
    ):
        value = getattr(experiment, name.replace("-", "_"))
        if value is not None and not least <= value < MAX_SECONDS:
            bound = f"less than {MAX_SECONDS:,} s" if value >= MAX_SECONDS else f"{least} s or more"
            raise BadInput(f"A {name} of {value:g} s cannot work: --{name} takes {bound}.")
    for name in ("longest-gap", "longest-recovery"):
        value = getattr(experiment, name.replace("-", "_"))
        if value is not None and not 0 < value < MAX_SECONDS:
            bound = f"less than {MAX_SECONDS:,} s" if value >= MAX_SECONDS else "more than 0 s"
            raise BadInput(f"A {name} of {value:g} s cannot work: --{name} takes {bound}.")
    if experiment.least_served is not None and not 0 <= experiment.least_served <= 100:
        raise BadInput(f"--least-served takes 0 to 100 percent, not {experiment.least_served:g}.")
    low, high = DRIFT_RANGE_PERCENT
    if experiment.drift and not low <= experiment.drift <= high:
        raise BadInput(f"--drift takes 0, or {low:g} to {high:g} percent, not {experiment.drift:g}.")
    if experiment.drift_bound is not None and not 0 <= experiment.drift_bound < 100:
        raise BadInput(f"--drift-bound takes 0 to less than 100 percent, not {experiment.drift_bound:g}.")
    if experiment.drift_bound is not None and experiment.drift is None:
        raise BadInput("--drift-bound is for leases of nodes whose clocks run apart: give --drift too.")
    parse_concurrency(experiment.concurrency or DEFAULT_CONCURRENCY, experiment.nodes)
    for name in ("keys", "ops-per-key", "runs"):
        if getattr(experiment, name.replace("-", "_")) < 1:
            raise BadInput(f"--{name} takes 1 or more.")
    if not 0 <= experiment.rate < 1e7:
        raise BadInput("--rate takes operations a second, or 0 for as many as can be.")


def _check_choices(experiment: Experiment, inventory: Inventory | None) -> None:
    if experiment.cluster not in BACKEND_CAPABILITIES:
        raise plugins.unknown("cluster", experiment.cluster, list(BACKEND_CAPABILITIES))
    if experiment.image is not None and experiment.cluster != "docker":
        raise BadInput(f"--image says something about containers: --cluster {experiment.cluster} has none.")
    _check_hosts(experiment, inventory)
    if experiment.steered and experiment.runs > 1:
        raise BadInput("--steered is for one run: leave --runs out.")
    if experiment.cluster == "sim":
        _check_simulated(experiment)
    elif experiment.swarm or experiment.fork:
        name = "swarm" if experiment.swarm else "fork"
        raise BadInput(f"--{name} is for simulated runs: give --cluster sim too.")
    if experiment.tcpdump:
        _check_traffic(experiment, inventory)
    system = plugins.load("system", experiment.system)
    if experiment.server is not None:
        check_accepts_binary(system)
    if experiment.drifts and not traits(system).bears_drift:
        raise BadInput(f"--system {experiment.system} cannot have --drift: its servers are not made to run under one.")
    for name in experiment.checker:
        plugins.load("checker", name)
    if experiment.schedule_shape not in SHAPES:
        raise plugins.unknown("schedule shape", experiment.schedule_shape, list(SHAPES))
    for mode in (experiment.read_mode, experiment.judge_reads):
        if mode is not None and mode not in READ_MODES:
            raise plugins.unknown("read mode", mode, list(READ_MODES))
    if experiment.node_source is not None and not Path(experiment.node_source).is_dir():
        raise BadInput(f"--node-source {experiment.node_source} is not a folder.")


def _check_hosts(experiment: Experiment, inventory: Inventory | None) -> None:
    if experiment.cluster != "ssh":
        if inventory is not None:
            raise BadInput("--inventory names hosts: give --cluster ssh too.")
        return
    if inventory is None:
        raise BadInput(
            "--cluster ssh takes its hosts from an inventory: give --inventory hosts.toml (raftstorm docs backends)."
        )
    there = len(inventory.hosts)
    if experiment.nodes > there:
        raise BadInput(f"{experiment.nodes} nodes take as many hosts: the inventory {inventory.path} has {there}.")


def _check_traffic(experiment: Experiment, inventory: Inventory | None) -> None:
    cannot = f"--cluster {experiment.cluster} cannot do --tcpdump, which"
    if experiment.cluster not in TCPDUMP_BACKENDS:
        raise BadInput(f"{cannot} keeps what nodes send: {_give(TCPDUMP_BACKENDS)}")
    if inventory and (not_root := missing_root_reason(inventory.first(experiment.nodes))):
        raise BadInput(f"{cannot} takes root: {not_root}.")


def _check_simulated(experiment: Experiment) -> None:
    """What only real nodes have; and forks."""
    try:
        for text in experiment.fork:
            parse_fork(text)
    except ValueError as error:
        raise BadInput(f"--fork {error}.") from error
    if not traits(plugins.load("system", experiment.system)).simulated:
        raise BadInput(f"Only the bundled node can be simulated: --cluster sim takes no --system {experiment.system}.")
    if experiment.keep:
        raise BadInput("--keep says something about nodes that are processes: --cluster sim has none.")


def check_faults(faults: Sequence[str], experiment: Experiment, lacks: Mapping[str, Limitation]) -> None:
    """Raises BadInput for a kind that this cluster cannot do, or that cannot be done in this experiment. `lacks`:
    what cannot, and why."""
    cluster = experiment.cluster
    for name in faults:
        needs = plugins.load("fault", name).needs
        if needs in BACKEND_CAPABILITIES[cluster] and needs not in available_capabilities(cluster):
            raise BadInput(f"--cluster {cluster} cannot do {name} faults here: {unavailable_reason(cluster)}.")
        if needs not in BACKEND_CAPABILITIES[cluster]:
            hint = _give([other for other in BACKEND_CAPABILITIES if needs in BACKEND_CAPABILITIES[other]])
            raise BadInput(f"--cluster {cluster} cannot do {name} faults, which need control over its {needs}: {hint}")
        if needs in lacks:
            raise BadInput(f"{lacks[needs].who} cannot do {name} faults: {lacks[needs].why}.")


def _give(able: Sequence[str]) -> str:
    return f"give --cluster {able[0]}." if able else "no cluster offers that."
