"""Makes a plan from what was asked for and what is known.

`resolve` reads no file and asks no machine, so a run calls it again whenever it has learnt something. A fault that was
named must be possible. Those that a keyword such as "usual" stands for are left out if they are not.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput, FixedClock
from raftstorm.harness.nemesis.clock import FAULT as CLOCK
from raftstorm.harness.nemesis.power import FAULT as POWER
from raftstorm.harness.nemesis.upgrade import UPGRADE
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Facts, Plan, Request, assemble_plan, draws_episodes, optional_capabilities
from raftstorm.harness.options.plugin_selection import NONE, clock_workloads, resolve_faults
from raftstorm.harness.options.stated_promises import check_promises
from raftstorm.harness.options.validation import check_faults, check_focus, check_schedule_length
from raftstorm.harness.plugins.fault import kind_names
from raftstorm.harness.plugins.system import Traits, traits
from raftstorm.harness.scenarios.options import check_scenarios, scenario_faults

MORE_WORKLOADS_MIN_S: Final = 20
MORE_WORKLOADS_MIN_RATE: Final = 100
"""In a shorter or slower run, each workload would have too few operations, and the verdict would be unknown."""


def resolve(request: Request, facts: Facts) -> Plan:
    """Raises BadInput if the facts do not allow what the request asks for."""
    _check_scheduled_nodes(request, facts)
    experiment = replace(
        request.experiment,
        nodes=facts.backend.size,
        services=_services(request, facts),
        swarm=_is_swarm(request, facts),
    )
    experiment = replace(experiment, nemesis=_faults(request, facts, experiment))
    if request.may_add_workloads and _needs_clock_workloads(experiment, facts):
        experiment = _with_workloads(experiment, clock_workloads(facts.backend.system, experiment.read_mode))
    if request.script is None and draws_episodes(experiment):
        experiment = _for_episodes(request, traits(facts.backend.system), experiment)
    plan = assemble_plan(request, facts, _without_impossible_faults(request, facts, experiment))
    _check_plan(plan)
    return plan


def skipped_faults(plan: Plan) -> dict[str, list[str]]:
    """Returns the kinds that the default faults or `--nemesis all` lack because of these machines, by reason.

    Power faults are listed whatever the reason, since only they show whether data is synced."""
    skipped: dict[str, list[str]] = {}
    keyword = plan.request.fault_keyword
    if keyword and not plan.experiment.scenario:  # each scenario says what it lacks
        for name in resolve_faults([keyword], plan.backend, (), not_promised=plan.experiment.not_promised):
            limitation = plan.limitations.get(_capability_for(name))
            if limitation is not None and (limitation.here or name == POWER.name):
                skipped.setdefault(limitation.reason, []).append(name)
    if plan.facts.disk_problem:
        skipped.setdefault(plan.facts.disk_problem, [POWER.name])
    return skipped


def _check_scheduled_nodes(request: Request, facts: Facts) -> None:
    """The schedule was read for the nodes that the backend had guessed."""
    if request.script is None or facts.correction is None:
        return
    details = [fault.exact for fault in request.script.faults]
    scheduled = {*_strings_in(details), *(operation.node for operation in request.script.operations)}
    for name in facts.correction.guessed.names:
        if name in scheduled and name not in facts.topology.names:
            raise BadInput(f"The schedule names {name}, which is no node: remove it there, or add it to --services.")


def _strings_in(value: object) -> Iterator[str]:
    """Each kind of fault has its own keys for nodes, which may be nested."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, Mapping):
        yield from _strings_in(list(value.values()))
    elif isinstance(value, list | tuple):
        for item in value:
            yield from _strings_in(item)


def _services(request: Request, facts: Facts) -> tuple[str, ...]:
    """If the backend has had to guess which services are nodes, they are filled in only once the cluster is up."""
    if not facts.backend.has_guesses:
        return tuple(facts.backend.selection())
    if facts.correction is not None:
        return facts.correction.services
    return request.experiment.services


def _is_swarm(request: Request, facts: Facts) -> bool:
    if request.experiment.swarm is not None:
        return request.experiment.swarm
    return facts.backend.simulated and request.fault_keyword is not None and not request.experiment.scenario


def _faults(request: Request, facts: Facts, experiment: Experiment) -> tuple[str, ...]:
    """Returns the kinds of fault for scenarios, for a schedule, or else for random faults."""
    backend, limitations = facts.backend, facts.limitations
    if request.script is not None:
        check_faults(request.script.kinds, experiment, backend, limitations)
        return request.script.kinds
    if experiment.scenario:
        return scenario_faults(experiment, backend, limitations)
    faults = resolve_faults(
        experiment.nemesis, backend, limitations, swarm=bool(experiment.swarm), not_promised=experiment.not_promised
    )
    implies_upgrades = experiment.upgrade_to is not None and list(experiment.nemesis) != [NONE]
    if implies_upgrades and UPGRADE.name not in kind_names(faults):
        faults = (*faults, UPGRADE.name)
    check_faults(kind_names(faults), experiment, backend, limitations)
    check_focus(experiment, kind_names(faults))
    check_schedule_length(replace(request.experiment, nemesis=faults))
    return faults


def _needs_clock_workloads(experiment: Experiment, facts: Facts) -> bool:
    """Skew can only show in what depends on clocks. A swarm chooses such operations itself.

    The user of a live run may skew a clock at any time. The simulator would see a bad lease without any request."""
    optional = optional_capabilities(experiment, facts.backend, facts.limitations)
    may_be_asked_for = CLOCK.needs in optional and not facts.backend.simulated
    has_skew = CLOCK.name in experiment.fault_kinds or may_be_asked_for
    return has_skew and not experiment.swarm and _has_room_for_workloads(experiment)


def _has_room_for_workloads(experiment: Experiment) -> bool:
    is_slow = 0 < experiment.rate < MORE_WORKLOADS_MIN_RATE
    return experiment.time_limit >= MORE_WORKLOADS_MIN_S and not is_slow


def _with_workloads(experiment: Experiment, names: Sequence[str]) -> Experiment:
    return replace(experiment, workload=tuple(dict.fromkeys([*experiment.workload, *names])))


def _for_episodes(request: Request, declared: Traits, experiment: Experiment) -> Experiment:
    """The settings become options, so that replays and reproducers have them. The user's come last, and win."""
    own = [setting for setting in experiment.node_settings if setting not in declared.episode_settings]
    experiment = replace(experiment, node_settings=(*declared.episode_settings, *own))
    is_default = request.may_add_workloads and request.fault_keyword is not None and experiment.read_mode is None
    if is_default and _has_room_for_workloads(experiment):
        return _with_workloads(experiment, declared.episode_workloads)
    return experiment


def _without_impossible_faults(request: Request, facts: Facts, experiment: Experiment) -> Experiment:
    """Leaves out the faults that a start of the cluster has shown not to work. The load stays the same."""
    needs_clocks = any(_capability_for(entry) == CLOCK.needs for entry in experiment.required_faults)
    if facts.clock_problem and needs_clocks and request.fault_keyword is None:
        raise FixedClock(
            f"Clock faults cannot work here, because {facts.clock_problem}: choose other faults with --nemesis."
        )
    if facts.disk_problem and experiment.final_restart:  # the stored options must not bring the disks back
        experiment = replace(experiment, final_power_loss=False)
    possible = [entry for entry in experiment.nemesis if _capability_for(entry) not in facts.learnt_limitations]
    return replace(experiment, nemesis=tuple(possible))


def _capability_for(entry: str) -> str:
    """Returns what an entry of `--nemesis` needs from the backend."""
    [name] = kind_names([entry])
    needs: str = plugins.load("fault", name).needs
    return needs


def _check_plan(plan: Plan) -> None:
    kinds = list(plan.kinds)  # triggers have added the kinds of their actions
    if plan.final_power_loss:
        kinds.append(POWER.name)
    check_faults(kinds, plan.experiment, plan.backend, plan.limitations)
    check_promises(plan)
    if plan.experiment.scenario:
        check_scenarios(plan)
