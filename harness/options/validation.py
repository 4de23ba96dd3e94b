"""Validates a run's options before anything is started."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from raftstorm.checkers import isolation_levels
from raftstorm.checkers.faults.effects import Effect
from raftstorm.harness import plugins
from raftstorm.harness.backends.selection import installed_backends
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis import load_kinds
from raftstorm.harness.nemesis.power import FAULT as POWER
from raftstorm.harness.nemesis.trigger import is_triggered
from raftstorm.harness.nemesis.upgrade import UPGRADE
from raftstorm.harness.options.experiment import DEFAULT_CONCURRENCY, OPTIONS, Experiment, parse_concurrency
from raftstorm.harness.options.load_shapes import check_load_shapes
from raftstorm.harness.options.server_binary import check_accepts_binary
from raftstorm.harness.plugins.backend import Backend, Limitation
from raftstorm.harness.plugins.fault import any_declares
from raftstorm.harness.plugins.system import System, traits
from raftstorm.results.analysis.expected_patterns import simulation_pattern_error

BACKEND_OPTIONS: Final = {
    "compose": "--compose runs containers, so it cannot be combined with --cluster {}.",
    "services": "--services selects services of a compose file: add --compose FILE.",
    "compose-override": "--compose-override adds to a compose file: add --compose FILE.",
    "block-outbound": "--block-outbound applies to the services of a compose file: add --compose FILE.",
    "image": "--image only applies to containers, which --cluster {} does not use.",
    "inventory": "--inventory only applies to SSH hosts: add --cluster ssh.",
    "tcpdump": "--cluster {} cannot do --tcpdump, which captures the nodes' traffic: give --cluster docker.",
}
"""The options that a backend must list in `accepts`, each with the error for one that does not."""
SIMULATOR_OPTIONS: Final = ("swarm", "fork", "focus")
MAX_RANDOM_FAULTS: Final = 1_000_000


def check(experiment: Experiment, backend: type[Backend], system: System) -> None:
    """Validates the options, except those that the backend reads, the workloads and the faults. Raises BadInput."""
    for option in OPTIONS.values():
        option.check(getattr(experiment, option.attribute))
    if experiment.drift_bound is not None and experiment.drift is None:
        raise BadInput("--drift-bound only applies to drifting clocks: add --drift.")
    _check_backend(experiment, backend, system)
    _check_choices(experiment)
    check_load_shapes(experiment.load_shape, system)
    if experiment.node_command is not None:
        _check_node_command(experiment)


def _check_node_command(experiment: Experiment) -> None:
    requested = load_kinds([name for name in plugins.names("fault") if name in experiment.fault_kinds])
    conflicts = {
        "--node-source": experiment.node_source is not None,
        "--bug": experiment.bug is not None,
        "--drift-bound": experiment.drift_bound is not None,
        "--read-mode lease": experiment.read_mode == "lease",
        **{f"--nemesis {name}": any_declares([kind], Effect.REPLACES_NODE) for name, kind in requested.items()},
    }
    for option, given in conflicts.items():
        if given:
            raise BadInput(f"{option} is for the bundled node and cannot be combined with --node-command.")


def _check_backend(experiment: Experiment, backend: type[Backend], system: System) -> None:
    given = {key for key, option in OPTIONS.items() if getattr(experiment, option.attribute) != option.default}
    if not experiment.block_outbound:  # no other backend blocks anything
        given.discard("block-outbound")
    for key, error in BACKEND_OPTIONS.items():
        if key in given and key not in backend.accepts:
            raise BadInput(error.format(experiment.cluster))
    if traits(system).client_only and backend.simulated:
        raise BadInput(f"The simulator cannot use {experiment.system}, which is a client: use --compose FILE.")
    if traits(system).client_only and not backend.provides_servers:
        raise BadInput(
            f"--system {experiment.system} defines only a client: add --compose FILE to provide its servers. To start "
            "them on SSH hosts or on this machine, see `raftstorm docs adding-a-system`."
        )
    if traits(system).host_service and "inventory" not in backend.accepts:
        raise BadInput(f"--system {experiment.system} is a service of SSH hosts: add --cluster ssh --inventory FILE.")
    if backend.simulated:
        return
    for key in SIMULATOR_OPTIONS:
        if key in given and getattr(experiment, OPTIONS[key].attribute):  # --no-swarm is harmless
            raise BadInput(f"--{key} only applies to simulated runs: add --cluster sim.")
    if experiment.node_settings and not traits(system).episode_settings:
        raise BadInput("--node-settings only applies to the bundled node: give other systems --param.")
    if experiment.node_command is not None:
        raise BadInput("--node-command only works in the simulator: add --cluster sim.")


def _check_choices(experiment: Experiment) -> None:
    if experiment.interactive and experiment.runs > 1:
        raise BadInput("--interactive controls a single run, so it cannot be combined with --runs.")
    for name in experiment.checker:
        plugins.load("checker", name)
    if experiment.guarantee is not None:
        check_isolation_level(experiment.guarantee)
    if experiment.node_source is not None and not Path(experiment.node_source).is_dir():
        raise BadInput(f"--node-source {experiment.node_source} is not a directory.")


def check_expected(patterns: Sequence[str]) -> None:
    """Raises BadInput for a pattern that cannot match a simulated failure, or that would hide unrelated ones."""
    for pattern in patterns:
        if error := simulation_pattern_error(pattern, plugins.names("workload")):
            raise BadInput(error)


def check_isolation_level(name: str) -> None:
    try:
        isolation_levels.canonical_model(name)
    except ValueError as error:
        raise plugins.unknown("isolation level", name, list(isolation_levels.WEAKER_LEVELS)) from error


def check_cluster(experiment: Experiment, backend: Backend) -> None:
    """Validates the options that depend on what the backend has accepted and decided. Raises BadInput."""
    OPTIONS["nodes"].check(backend.size)
    parse_concurrency(experiment.concurrency or DEFAULT_CONCURRENCY, backend.size)
    if experiment.server is not None:
        check_accepts_binary(backend.system)
    if experiment.upgrade_to is not None:
        check_faults([UPGRADE.name], experiment, backend, backend.limitations())
        if not backend.provides_servers:
            check_accepts_binary(backend.system, "--upgrade-to")
    if experiment.drift and not backend.simulated and not traits(backend.system).supports_clock_drift:
        raise BadInput(f"--system {experiment.system} does not support --drift.")
    if experiment.sync_delay is not None:
        _check_sync_delay(experiment, backend)


def _check_sync_delay(experiment: Experiment, backend: Backend) -> None:
    if backend.simulated or POWER.needs not in backend.capabilities:
        raise BadInput(f"--sync-delay needs faulty disks, which --cluster {experiment.cluster} does not mount.")
    limitation = backend.limitations().get(POWER.needs)
    reason = backend.unavailable().get(POWER.needs) or (limitation.reason if limitation else None)
    if reason:
        raise BadInput(f"--sync-delay needs the disks that power faults use: {reason}.")


def check_schedule_length(experiment: Experiment) -> None:
    """A random schedule is drawn at once, and nothing else runs meanwhile."""
    faults = len(experiment.fault_kinds) * experiment.time_limit / (experiment.interval_s * experiment.rarity)
    if faults > MAX_RANDOM_FAULTS:
        raise BadInput(
            f"This run would have about {faults:,.0f} random faults, and the limit is {MAX_RANDOM_FAULTS:,}: "
            "lower --time-limit, or raise --nemesis-interval."
        )


def check_focus(experiment: Experiment, faults: Sequence[str]) -> None:
    if experiment.focus and not any(map(is_triggered, load_kinds(faults).values())):
        raise BadInput("--focus only applies to trigger faults: add trigger to --nemesis.")


def check_faults(
    faults: Sequence[str], experiment: Experiment, backend: Backend, limitations: Mapping[str, Limitation]
) -> None:
    """Raises BadInput for a fault kind that the backend does not support or a limitation rules out."""
    for name in faults:
        needs = plugins.load("fault", name).needs
        if needs not in backend.capabilities:
            other = next((other.name for other in installed_backends() if needs in other.capabilities), None)
            raise BadInput(
                f"--cluster {experiment.cluster} cannot do {name} faults, which need control over its {needs}: "
                + ("no backend supports that." if other is None else f"give --cluster {other}.")
            )
        if needs in limitations:
            subject, reason, here = limitations[needs]
            raise BadInput(f"{subject} cannot do {name} faults{' here' if here else ''}: {reason}.")
