"""What a search of real nodes may vary: its workloads, its kinds of fault and the servers' settings.

`--workload` and `--nemesis` give the *pool* that each run chooses from. Without them, the pool has everything that the
system claims to support or to survive. Any other option that the user gives is the same in all runs.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from raftstorm.checkers.faults.effects import CRASHES, Effect, Effects
from raftstorm.checkers.promises import DURABILITY
from raftstorm.harness import plugins
from raftstorm.harness.backends.selection import AUTO, load_backend
from raftstorm.harness.episodes.space import SearchSpace, accepts_details, effects_of_kind, own_kinds_of
from raftstorm.harness.errors import BadInput, RaftstormError
from raftstorm.harness.nemesis.client_network import FAULT as CLIENT_NETWORK
from raftstorm.harness.nemesis.trigger import is_triggered
from raftstorm.harness.nemesis.variant_subset import without_effects
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.plugin_selection import ALL, NONE, resolve_workloads
from raftstorm.harness.options.stated_promises import volatile_roles, withdrawals
from raftstorm.harness.options.validation import BACKEND_OPTIONS
from raftstorm.harness.plugins import session
from raftstorm.harness.plugins.declarations import Parameter, setting_text
from raftstorm.harness.plugins.fault import FaultKind, declared_by, stage_of
from raftstorm.harness.plugins.node.trigger_steps import CALL_ACTIONS
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.plugins.topology import AssignsRoles
from raftstorm.harness.run.planning import prepare_plan
from raftstorm.harness.scenarios.options import resolve_scenarios, scenarios_of, why_no_scenarios
from raftstorm.results.analysis.expected_patterns import split_pattern

UNSUPPORTED: Final = {
    **dict.fromkeys(("schedule", "schedule-shape"), "it writes a schedule for each run"),
    **dict.fromkeys(("interactive", "idle-timeout", "opens"), "its runs are not interactive"),
    "keep": "it removes each run's cluster",
}
"""The options that a search refuses, each with the reason."""
LOCAL: Final = "local"
LOCAL_NOTICE: Final = (
    "using local processes, which start faster: --cluster docker adds packet loss, CPU and memory faults"
)
DATA_LOSS: Final = frozenset({Effect.DAMAGES_FILES, Effect.REPLACES_NODE})
ACTIONS: Final = {
    "power": ("power", Effect.LOSES_UNSYNCED_DATA),
    "kill": ("processes", Effect.STOPS_PROCESS),
    "pause": ("processes", Effect.PAUSES_PROCESS),
    "isolate": ("network", Effect.CUTS_LINKS),
    "hold": ("packets", Effect.IMPAIRS_LINKS),
    "terminate": ("shutdowns", Effect.STOPS_PROCESS),
    **dict.fromkeys(CALL_ACTIONS, ("disks", Effect.IMPAIRS_DISK)),
}
"""A trigger may use an action if some kind of fault in the pool needs this backend capability, and has this effect."""


def read_space(options: Mapping[str, Any]) -> tuple[SearchSpace, str]:
    """Validates normalized options. Returns the space and a possibly empty notice. Raises BadInput or CannotRun."""
    _check_options(options)
    options = dict(options)
    requested = options.pop("scenario", None)  # only some runs play them
    plan, notice = _choose_backend(options)
    options = {**options, "cluster": plan.experiment.cluster}
    plan, kinds = _choose_faults(options, plan)
    fixed_size = plan.backend.provides_servers or plan.experiment.inventory or isinstance(plan.system, AssignsRoles)
    space = SearchSpace(
        options=options,
        plan=plan,
        workloads=plan.experiment.workload if "workload" in options else _default_workloads(plan),
        kinds=kinds,
        actions=_actions(kinds, plan),
        settings=_safe_settings(plan.system, options.get("param", ())),
        resizable=not fixed_size,
        scenarios=_scenarios(plan, requested),
    )
    return space, notice


def _scenarios(plan: Plan, requested: Sequence[str] | None) -> tuple[str, ...]:
    default = [ALL if traits(plan.system).implements_raft else NONE]
    names = resolve_scenarios(
        default if requested is None else requested, scenarios_of(plan.system, plan.experiment.system)
    )
    need = "a search without --upgrade-to" if plan.experiment.upgrade_to else why_no_scenarios(plan, plan.kinds)
    if names and need and requested:
        raise BadInput(f"Scenarios need {need}.")
    return () if need else names


def _check_options(options: Mapping[str, Any]) -> None:
    for key, reason in UNSUPPORTED.items():
        if key in options:
            raise BadInput(f"A search cannot use the option {key!r}, because {reason}.")
    for pattern in options.get("expected", ()):
        required_text = split_pattern(pattern)[1]  # None for a pattern without "containing"
        if required_text == "":
            raise BadInput(f"{pattern!r} lacks the text after 'containing'.")


def _choose_backend(options: Mapping[str, Any]) -> tuple[Plan, str]:
    """Returns a plan on the backend that the search will use, and a possibly empty notice."""
    if not _prefers_local(options):
        return prepare_plan({"nemesis": [ALL], **options})
    plan, notice = prepare_plan({"nemesis": [ALL], **options, "cluster": LOCAL})
    return plan, f"{LOCAL_NOTICE}\n{notice}" if notice else LOCAL_NOTICE


def _choose_faults(options: Mapping[str, Any], plan: Plan) -> tuple[Plan, dict[str, FaultKind]]:
    """Returns a plan with the pool's kinds of fault, and those kinds with only the variants that the search may use."""
    excluded: Effects = frozenset()
    if list(options.get("nemesis", [ALL])) == [ALL]:
        # By default, the search injects only what the system claims to survive.
        may_crash = traits(plan.system).durable and (DURABILITY not in withdrawals(plan) or volatile_roles(plan))
        excluded = DATA_LOSS if may_crash else DATA_LOSS | CRASHES
        plan, _ = prepare_plan({**options, "nemesis": _default_faults(plan, excluded) or [NONE]})
    kinds = {name: without_effects(kind, excluded) for name, kind in plan.kinds.items() if not is_triggered(kind)}
    return plan, {name: kind for name, kind in kinds.items() if kind is not None}


def _actions(kinds: Mapping[str, FaultKind], plan: Plan) -> dict[str, str]:
    """Returns the built-in actions that the pool allows, and the user's own faults that can target a single node."""
    if "triggers" not in plan.backend.capabilities or "triggers" in plan.limitations:
        return {}
    actions: dict[str, str] = {}
    for action, (needs, effect) in ACTIONS.items():
        for name, kind in kinds.items():
            if kind.needs == needs and effect in effects_of_kind(kind):
                actions.setdefault(action, name)
    for name in sorted(own_kinds_of(plan) & kinds.keys()):
        if not stage_of(kinds[name]) and accepts_details(kinds[name], {"nodes": ["leader"]}, plan.node_names):
            actions.setdefault(name, name)
    return actions


def _prefers_local(options: Mapping[str, Any]) -> bool:
    """Returns whether to run a `--server` executable as local processes, where runs and faults take much less time."""
    has_chosen_backend = options.get("cluster", AUTO) != AUTO or any(name in options for name in BACKEND_OPTIONS)
    if has_chosen_backend or "server" not in options:
        return False
    local = load_backend(LOCAL)
    try:
        prepare_plan({**options, "cluster": LOCAL})
    except RaftstormError:  # the options need containers
        return False
    # The first row of the diagnosis says whether this machine can run local processes and skew their clocks.
    return not local.unavailable() and next(iter(local.diagnose())).ok


def _default_workloads(plan: Plan) -> list[str]:
    """Returns the workloads that the system lists, or else all that it can serve with the read modes that it has."""
    names = []
    for name in traits(plan.system).workloads or resolve_workloads([ALL], plan.system):
        with suppress(BadInput):
            session.check([plugins.load("workload", name)], plan.system, plan.experiment.read_mode)
            names.append(name)
    return names


def _default_faults(plan: Plan, excluded: Effects) -> list[str]:
    """Returns the plan's kinds of fault, and the usable ones that `--nemesis all` omits.

    A kind is left out if all its variants have an `excluded` effect."""
    kinds = dict(plan.kinds)
    for kind in (CLIENT_NETWORK, *plugins.contributed(plan.system, "fault")):
        is_available = kind.needs in plan.backend.capabilities and kind.needs not in plan.limitations
        if is_available and declared_by(kind) is not None:
            kinds[kind.name] = kind
    return [name for name, kind in kinds.items() if without_effects(kind, excluded) is not None]


def _safe_settings(system: System, given: Sequence[str]) -> dict[str, list[str]]:
    """Returns the NAME=VALUE settings that the system declares safe, for each parameter that is not `given`."""
    fixed = {setting.partition("=")[0] for setting in given}
    declared = traits(system).declared_parameters()
    settings = {
        name: [f"{name}={setting_text(value)}" for value in _safe_values(parameter)]
        for name, parameter in declared.items()
        if name not in fixed
    }
    return {name: values for name, values in settings.items() if values}


def _safe_values(parameter: Parameter) -> list[Any]:
    """Returns the values to try for a parameter. Most runs use the first, so a default in that place is kept."""
    non_defaults = [value for value in parameter.safe if value != parameter.default]
    if non_defaults and parameter.safe[0] == parameter.default:
        return [parameter.default, *non_defaults]
    return non_defaults
