"""The episodes of a search of an application: stateless servers, a worker and a database with a leader."""

from dataclasses import replace
from random import Random
from types import SimpleNamespace

import msgspec
import pytest

from raftstorm.client import parameter
from raftstorm.harness.episodes.context import RunContext
from raftstorm.harness.options.loading import normalize
from raftstorm.harness.search.real.compositions import TriggeredFault, compositions
from raftstorm.harness.search.real.items import list_awaited_events
from raftstorm.harness.search.real.planner import Planner
from raftstorm.harness.search.real.situations import START_UP, STEADY
from raftstorm.harness.search.real.space import _safe_settings, read_space
from raftstorm.harness.search.real.strategy import RealStrategy
from raftstorm.harness.search.real.timing import Observed, estimate_timing
from raftstorm.harness.systems.raft.system import RaftSystem
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.bugs.main_phase import MainPhase, Played

API = {"role": "api", "stateless": True, "calls": ("db",)}
WORKER = {"role": "worker", "clients": False, "calls": ("db",)}
DB = {"role": "db", "clients": False}
EVENTS = {
    "log stored": ("api", {STEADY: 50}),
    "log retrying": ("worker", {STEADY: 2}),
    "log charging": ("worker", {STEADY: 50}),
    "log checkpoint": ("db", {STEADY: 3}),
    "log redo": ("db", {START_UP: 3}),
}


class Application(RaftSystem):
    leader_commands = {"db": "true"}  # noqa: RUF012

    def assign_roles(self, nodes):
        return [
            msgspec.structs.replace(node, **own) for node, own in zip(nodes, [API, API, WORKER, DB, DB], strict=True)
        ]


def context_of(nemesis):
    options = {"system": f"{__name__}:Application", "cluster": "local", "nodes": 5, "nemesis": nemesis}
    return RunContext(
        read_space(normalize(options))[0], replace(estimate_timing([], ()), followers=0), ["n1", "n2"], Random(1)
    )


def strikes(context):
    main_phase = MainPhase(
        seconds=1,
        events={event: counts for event, (_, counts) in EVENTS.items()},
        event_roles={event: (role,) for event, (role, _) in EVENTS.items()},
    )
    found = compositions(context, list_awaited_events([Observed(frozenset(), main_phase)], frozenset()))
    ordered = sorted(
        (each for each in found if isinstance(each, TriggeredFault) and each.victim == "node"),
        key=lambda each: each.priority,
    )
    return [episode for each in ordered if context.allows(episode := each.episode(context))]


def test_each_service_is_struck_at_its_own_lines_and_a_caller_first_at_its_usual_ones():
    families = {}
    for episode in strikes(context_of("kill")):
        families.setdefault(episode.family, []).append(episode.name)
    assert families == {
        "crash between the calls of api": ['kill api when it logs "stored"'],
        "crash between the calls of worker": [
            'kill worker when it logs "charging"',
            'kill worker when it logs "retrying"',
        ],
        "log event": ['kill db when it logs "checkpoint"', 'kill db when it logs "redo" as it restarts'],
    }


@pytest.mark.parametrize(("nemesis", "watched"), [("kill@worker", {"worker"}), ("kill@api,pause@db", {"api", "db"})])
def test_a_role_that_the_pool_spares_is_not_struck(nemesis, watched):
    assert {episode.faults[0].exact["steps"][0]["node"] for episode in strikes(context_of(nemesis))} == watched


def planned(nemesis):
    return [each.name for each in Planner(context_of(nemesis), [], frozenset(), is_early=True).plan(300, 1000)]


def test_after_the_survey_come_the_busy_services_and_then_their_connections():
    names = planned("kill,terminate,partition,clock")
    verbs = ("kill", "shut down", "kill a child process of")
    assert set(names[:6]) == {
        f"{verb} {role} during a burst of requests" for verb in verbs for role in ("api", "worker")
    }
    assert set(names[6:8]) == {"drop the responses of db to api", "drop the responses of db to worker"}
    assert set(names[8:13]) == {
        "kill db while api works off its backlog",
        "shut down api while db is down",
        "kill db while worker works off its backlog",
        "shut down worker while db is down",
        "kill all services",
    }
    assert "kill all nodes" not in names
    assert "kill all nodes of api" in names


def test_a_pool_for_one_role_keeps_the_episodes_of_that_role():
    names = set(planned("terminate@worker"))
    assert names == {"shut down worker", "shut down worker during a burst of requests", "inject terminate in worker"}


def test_a_connection_that_a_run_has_seen_gets_episodes():
    seen = FinishedRun(seed=1, outcome=Outcome.VALID, main_phase=MainPhase(seconds=1, connections=(("worker", "api"),)))
    for earlier in ([], [seen]):
        cells = RealStrategy(context_of("partition").space, earlier).task(1, 1).cells
        assert ("drop the responses of api to worker" in [cell.episode for cell in cells]) is bool(earlier)


@pytest.mark.parametrize(
    ("safe", "settings"), [((300, 500), ["tick=300", "tick=500"]), ((500, 300), ["tick=500"]), ((300,), None)]
)
def test_most_runs_use_the_first_safe_value_even_if_it_is_the_default(safe, settings):
    system = SimpleNamespace(with_parameters=lambda _: system, parameters=lambda: {"tick": parameter(300, safe=safe)})
    assert _safe_settings(system, ()).get("tick") == settings


@pytest.mark.parametrize("complete", [False, True])
def test_a_strike_that_twice_found_nothing_to_hit_is_not_repeated(complete):
    name = "kill a child process of worker during a burst of requests"
    runs = [
        Observed(frozenset(), MainPhase(seconds=1, episodes=(Played("end of a busy service", name, 1, complete),) * 2))
    ]
    episodes = Planner(context_of("kill"), runs, frozenset(), is_early=True).plan(500, 1000)
    assert (name in [each.name for each in episodes]) is complete
