"""Resolves `--workload` and `--nemesis`, including keywords such as "all", to plug-in names."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import Final, cast

from raftstorm.checkers.faults.effects import CRASHES, Effect, Effects
from raftstorm.checkers.promises import DURABILITY
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis import load_kinds
from raftstorm.harness.nemesis.trigger import is_triggered
from raftstorm.harness.plugins.backend import Backend
from raftstorm.harness.plugins.client import READ_MODES
from raftstorm.harness.plugins.fault import declared_by, is_opt_in, kind_names
from raftstorm.harness.plugins.session import can_serve, included_in_all, supported_workloads
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.plugins.system_loader import is_location

ALL: Final = "all"
NONE: Final = "none"
USUAL: Final = "usual"
"""The default for `--nemesis`. A short run has time for only a few fault kinds, and these find the most bugs."""
DEFAULT_FAULTS: Final = ("partition", "kill", "pause", "clock", "power")
BETWEEN_NODES: Final = frozenset({"network", "packets", "resets", "membership"})
"""The capabilities that have nothing to act on if there is only one node."""
OWN_PLUGINS: Final = {"workload": "workload", "nemesis": "fault", "checker": "checker"}
"""The options that accept locations, each with the kind of plug-in that it selects."""


def select_system(name: str, settings: Sequence[str], locations: Sequence[str]) -> System:
    """Loads a system with its parameters, and selects its plug-ins and those at `locations`. Raises BadInput."""
    system = plugins.load("system", name)
    if settings:
        if (with_parameters := traits(system).with_parameters) is None:
            raise BadInput(f"--system {name} has no parameters, so --param does not apply.")
        system = with_parameters(settings)
    plugins.select(system, locations)
    return cast(System, system)


def name_of(kind: str, entry: str, locations: list[str]) -> str:
    """Returns an entry of an option with `FILE.py:NAME` replaced by the plug-in's name, and adds it to `locations`."""
    if not is_location(entry):
        return entry
    match = re.fullmatch(r"(.*:\w+)(@[^/:]*)", entry)
    location, role = match.groups() if match else (entry, "")
    found, plugin = plugins.import_plugin(location)
    if found != kind:
        raise BadInput(f"{location} is a {found}, not a {kind}.")
    locations.append(location)
    return f"{plugin.name}{role}"


def default_workloads(system: System, read_mode: str | None = None) -> tuple[str, ...]:
    """Returns the workloads that the system declares, or else those that follow from its operations."""
    return tuple(traits(system).workloads or supported_workloads(system, read_mode))


def clock_workloads(system: System, read_mode: str | None) -> list[str]:
    """Returns the workloads that depend on clocks, as far as a system offers them."""
    names = []
    if read_mode is None and {READ_MODES[0], "lease"} <= {*system.read_modes}:  # otherwise all reads have one mode
        names.append("lease-reads")
    names += ["leases", "sessions"]
    return [name for name in names if can_serve(system, plugins.load("workload", name), read_mode)]


def default_read_mode(system: System) -> str | None:
    """Returns the strongest read mode of a system without linearizable reads, and None for all others."""
    modes = system.read_modes
    return None if READ_MODES[0] in modes else next((mode for mode in READ_MODES if mode in modes), None)


def resolve_workloads(requested: Sequence[str], system: System) -> tuple[str, ...]:
    """Returns workload names. "all" adds those that the system supports, except opt-in ones. Raises BadInput."""
    known = plugins.names("workload")
    if not requested:
        raise BadInput(f"No workload is selected: choose from {', '.join(known)}.")
    for name in requested:
        if name not in (*known, ALL):
            raise plugins.unknown("workload", name, [*known, ALL])
    if len(set(requested)) < len(requested):
        raise BadInput("A workload is named twice in --workload: remove the duplicate.")
    if ALL not in requested:
        return tuple(requested)
    return tuple(name for name in known if name in requested or included_in_all(plugins.load("workload", name), system))


def _unsurvivable(backend: Backend, not_promised: Collection[str], *, is_usual: bool) -> Effects:
    declared = traits(backend.system)
    if not backend.simulated and (not declared.durable or DURABILITY in (*declared.not_promised, *not_promised)):
        roles = [node.role for node in backend.topology()]
        if len(set(roles)) == len(roles):
            return CRASHES
    return frozenset({Effect.STOPS_PROCESS} if is_usual and not declared.durable else ())


def resolve_faults(
    requested: Sequence[str],
    backend: Backend,
    unavailable: Collection[str],
    *,
    swarm: bool = False,
    not_promised: Collection[str] = (),
) -> tuple[str, ...]:
    """Returns the names of fault kinds, some with a role, as in "kill@etcd". Raises BadInput for an unknown one.

    "all" selects what the backend supports, except opt-in kinds and those that need an `unavailable` capability.
    It includes triggers only in a swarm.
    "usual" selects `DEFAULT_FAULTS` and the system's own kinds, or all kinds in the simulator, where each run picks its
    own subset. It leaves out kills on a system that is not `durable`.
    Both leave out crashes if durability is not promised, and no node has a replica.
    """
    known = plugins.names("fault")
    keywords = (ALL, USUAL, NONE)
    if len(requested) > 1 and set(requested) & set(keywords):
        raise BadInput(
            f"--nemesis takes either one of {', '.join(keywords)}, or a list of these kinds of fault: "
            f"{', '.join(known)}."
        )
    if list(requested) == [NONE]:
        return ()
    if list(requested) in ([ALL], [USUAL]):
        supported = set(backend.capabilities) - set(unavailable)
        if not backend.simulated and len(backend.node_names()) == 1:
            supported -= BETWEEN_NODES
        own = [plugin.name for kind, plugin in plugins.contributions(backend.system) if kind == "fault"]
        kinds = load_kinds(
            sorted([*DEFAULT_FAULTS, *own]) if list(requested) == [USUAL] and not backend.simulated else known
        )
        excluded = _unsurvivable(backend, not_promised, is_usual=list(requested) == [USUAL])
        kinds = {name: kind for name, kind in kinds.items() if excluded.isdisjoint(declared_by(kind) or ())}
        return tuple(
            name
            for name, kind in kinds.items()
            if kind.needs in supported and not is_opt_in(kind) and (swarm or not is_triggered(kind))
        )
    for name in kind_names(requested):
        if name not in known:
            raise plugins.unknown("fault", name, [*known, *keywords])
    return tuple(dict.fromkeys(requested))
