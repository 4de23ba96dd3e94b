"""The episodes of a search of an application: stateless servers, a worker and a database with a leader."""

from dataclasses import replace
from random import Random
from types import SimpleNamespace

import msgspec
import pytest

from raftstorm.checkers.verdict import Verdict
from raftstorm.client import parameter
from raftstorm.harness.exploring.real_search.compositions import TriggeredStrike, compositions
from raftstorm.harness.exploring.real_search.connections import connection_rows
from raftstorm.harness.exploring.real_search.episodes import LAG, applicable_rows
from raftstorm.harness.exploring.real_search.items import list_moments
from raftstorm.harness.exploring.real_search.planner import Planner
from raftstorm.harness.exploring.real_search.reach import Played, Reach
from raftstorm.harness.exploring.real_search.run_context import RunContext
from raftstorm.harness.exploring.real_search.situations import START_UP, STEADY
from raftstorm.harness.exploring.real_search.space import _safe_settings, read_space
from raftstorm.harness.exploring.real_search.summary import service_coverage
from raftstorm.harness.exploring.real_search.timing import Observed, estimate_timing
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.run.config.loading import normalize
from raftstorm.harness.systems.raft.system import RaftSystem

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
    reach = Reach(
        seconds=1,
        events={event: counts for event, (_, counts) in EVENTS.items()},
        event_roles={event: (role,) for event, (role, _) in EVENTS.items()},
    )
    found = compositions(context, list_moments([Observed(frozenset(), reach)], frozenset()))
    ordered = sorted(
        (each for each in found if isinstance(each, TriggeredStrike) and each.victim == "node"),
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
    assert {episode.faults[0].details["steps"][0]["node"] for episode in strikes(context_of(nemesis))} == watched


def test_dependencies_and_leaders_of_roles_have_rows_and_stateless_replicas_do_not_lag():
    context = context_of("kill,partition")
    rows = applicable_rows(context, connection_rows(context, ()))
    faults = {row.name: row.episode(context).faults[0] for row in rows}
    assert faults["drop the responses of db to worker"].details == {"links": [["db", "worker"]]}
    assert faults["kill the leader of db"].variant == "leader@db"
    assert faults["isolate the leader of db"].variant == "isolate-leader@db"
    assert "pause the leader of db" not in faults
    assert LAG not in {row.family for row in rows}


def planned(nemesis, connections=()):
    runs = [Observed(frozenset(), Reach(seconds=1, connections=connections))]
    return [each.name for each in Planner(context_of(nemesis), runs, frozenset(), is_early=True).plan(200, 1000)]


def test_an_application_begins_with_restarts_and_busy_workers_and_then_turns_to_its_connections():
    names = planned("kill,terminate,partition,clock")
    assert set(names[:6]) == {
        "kill db while no requests come",
        "kill db under load",
        "shut down db under load",
        "kill worker during a burst of requests",
        "shut down worker during a burst of requests",
        "kill a child process of worker during a burst of requests",
    }
    assert set(names[6:8]) == {"drop the responses of db to api", "drop the responses of db to worker"}
    assert set(names[8:11]) == {
        "kill db while worker works off its backlog",
        "shut down worker while db is down",
        "kill all services",
    }
    assert "kill all nodes" not in names
    assert "kill all nodes of api" in names


def test_a_pool_for_one_role_keeps_the_episodes_of_that_role():
    names = set(planned("terminate@worker"))
    assert names == {"shut down worker during a burst of requests", "inject terminate in worker"}


def test_a_connection_that_a_run_has_seen_gets_episodes():
    assert "drop the responses of api to worker" not in planned("partition")
    assert "drop the responses of api to worker" in planned("partition", [("worker", "api")])


@pytest.mark.parametrize(
    ("safe", "settings"), [((300, 500), ["tick=300", "tick=500"]), ((500, 300), ["tick=500"]), ((300,), None)]
)
def test_most_runs_use_the_first_safe_value_even_if_it_is_the_default(safe, settings):
    system = SimpleNamespace(with_parameters=None, parameters=lambda: {"tick": parameter(300, safe=safe)})
    assert _safe_settings(system, ()).get("tick") == settings


def test_the_summary_says_which_faults_hit_each_service_and_connection():
    hits = {"worker": ("child kill", "kill"), "worker to db": ("partition",)}
    outcome = Outcome(seed=1, verdict=Verdict.VALID, reach=Reach(seconds=1, hits=hits))
    assert [*service_coverage([outcome], context_of("kill,pause,partition").space)] == [
        "api: no fault (not: kill, pause)",
        "worker: child kill, kill (not: pause)",
        "db: no fault (not: kill, pause)",
        "api to db: no fault (not: partition)",
        "worker to db: partition",
    ]


@pytest.mark.parametrize("complete", [False, True])
def test_a_strike_that_found_nothing_to_hit_is_not_repeated(complete):
    name = "kill a child process of worker during a burst of requests"
    runs = [Observed(frozenset(), Reach(seconds=1, episodes=(Played("end of a busy worker", name, 1, complete),)))]
    episodes = Planner(context_of("kill"), runs, frozenset(), is_early=True).plan(500, 1000)
    assert (name in [each.name for each in episodes]) is complete
