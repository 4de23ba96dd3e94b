"""The survey with which a search begins, on generated topologies, and the table of its results."""

import re
from dataclasses import replace
from itertools import count
from random import Random
from types import SimpleNamespace

import msgspec
import pytest

from raftstorm.checkers.coverage.fault_coverage import Impossible
from raftstorm.checkers.faults.outcomes import Obstacle
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import plugins
from raftstorm.harness.cli.search_session import RealSession
from raftstorm.harness.episodes.context import RunContext
from raftstorm.harness.episodes.table import applicable_rows
from raftstorm.harness.nemesis.by_role import by_role
from raftstorm.harness.plugins.fault import ClusterView
from raftstorm.harness.plugins.topology import Topology, TopologyNode
from raftstorm.harness.search.real import summary
from raftstorm.harness.search.real.compositions import compositions
from raftstorm.harness.search.real.connections import connection_rows
from raftstorm.harness.search.real.items import AwaitedEvent
from raftstorm.harness.search.real.situations import CATCH_UP, START_UP, STEADY
from raftstorm.harness.search.real.strategy import RealStrategy
from raftstorm.harness.search.real.survey import survey_rows
from raftstorm.harness.search.real.survey_results import SurveyResults, survey_table
from raftstorm.harness.search.search_page import render_search_page, totals_of
from raftstorm.harness.search.search_store import SearchSettings, create_search
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.bugs.finished_run import RUN_LINES, FinishedRun, Outcome
from raftstorm.results.bugs.main_phase import Cell, MainPhase, Played, WriteOutage
from raftstorm.results.bugs.occurrences import occurrence_of
from raftstorm.results.views.survey_table import THE_LEADER
from tests.harness.search.real.contexts import TIMING, Overridden, application, cluster
from tests.harness.search.real.fake_cluster import FakeRun, search
from tests.results.bugs.findings import finding_of

PLAIN = ("partition", "power", "kill", "terminate", "pause")
CLUSTER_WORDS = re.compile("leader|follower|deposed|election|failover|majorit|minorit|replica|snapshot")


def tier(name, size=1, *, data=True, led=False, calls=()):
    return SimpleNamespace(name=name, nodes=[f"{name}{n}" for n in range(size)], data=data, led=led, calls=calls)


def generated(seed):
    """Returns the truth about some roles. Clients connect to the first."""
    rng = Random(seed)
    names = ["front", "mid", "back", "side"][: 1 + seed % 4]
    tiers = []
    for name in names:
        size, data = rng.choice((1, 1, 2, 3)), len(names) == 1 or rng.random() < 0.6
        calls = [other for other in names if other != name and rng.random() < 0.4]
        tiers.append(tier(name, size, data=data, led=data and size > 1 and rng.random() < 0.6, calls=calls))
    return tiers


def context_for(tiers, kinds=PLAIN):
    front = tiers[0]
    topology = Topology(
        TopologyNode(
            n, t.name, t is front, calls=t.calls, stateless=not t.data, reports_leader=t.led and t is not front
        )
        for t in tiers
        for n in t.nodes
    )
    usual = cluster().space.original
    plan = Overridden(usual.plan, topology=topology, backend=SimpleNamespace(provides_servers=True))
    kinds = by_role({name: plugins.load("fault", name) for name in kinds}, topology)
    space = replace(usual, plan=plan, kinds=kinds, resizable=False)
    return RunContext(space, replace(TIMING, followers=front.led * (len(front.nodes) - 1)), front.nodes, Random(1))


def injection(fault, context, tiers):
    """Resolves a fault as the nemesis would, if the first node of each role leads."""
    leaders = {each.name: each.nodes[0] for each in tiers if each.led}
    topology, kind = context.space.plan.topology, context.space.kinds[fault.kind]
    view = ClusterView(tuple(topology.names), leaders.pop("front", None), topology=topology, role_leaders=leaders)
    return kind.from_schedule(fault.exact, view) if fault.exact else kind.plan(fault.variant, view, Random(1))


def victims(fault, context, tiers):
    planned = injection(fault, context, tiers)
    return list(planned.groups[0] if fault.kind == "partition" else planned.targets)


@pytest.mark.parametrize("seed", range(24))
def test_every_role_and_connection_gets_each_fault_that_applies_to_it(seed):
    tiers = generated(seed)
    context = context_for(tiers)
    rows = survey_rows(context)
    assert [row.cell.role for row in rows[: len(tiers)]] == [each.name for each in tiers]
    for each in tiers:
        episodes = [row.episode(context).faults for row in rows if row.cell.role == each.name]
        hit = {fault.kind: victims(fault, context, tiers) for fault, *more in episodes if not more}
        assert hit.pop("power", None) == (each.nodes if each.data else None)
        assert hit.keys() == {"kill", "terminate", "pause"} | ({"partition"} if tiers[1:] or each.nodes[1:] else set())
        assert all(node in (each.nodes[:1] if each.led else each.nodes) for [node] in hit.values())
        stops = [faults for faults in episodes if len(faults) == 2]
        assert all(victims(stop, context, tiers) == each.nodes for _, stop in stops)
        unreachable = [sorted(set(injection(cut, context, tiers).targets) - set(each.nodes)) for cut, _ in stops]
        assert sorted(unreachable) == sorted(other.nodes for other in tiers if other.name in each.calls)


@pytest.mark.parametrize("seed", range(24))
def test_a_role_gets_the_deeper_episodes_and_the_words_that_fit_its_properties(seed):
    tiers = generated(seed)
    context = context_for(tiers)
    rows = applicable_rows(context, [*survey_rows(context), *connection_rows(context)])
    line = AwaitedEvent("log saved", None, frozenset({STEADY, START_UP, CATCH_UP}), 9)
    texts = {each.name: "" for each in tiers}
    for row in rows:
        faults = [fault for fault in row.episode(context).faults if not fault.actions and fault.variant != "deposed"]
        if faults:
            role = row.role.name if row.role else faults[0].variant and (faults[0].variant.partition("@")[2] or "front")
            texts[role or victims(faults[0], context, tiers)[0][:-1]] += f"{row.family} {row.name} {faults}\n"
    for strike in compositions(context, [line]):
        if strike.victim == "node":
            texts[strike.state.role or "front"] += f"{strike.family} {strike.name}\n"
    for each in tiers:
        text, is_replicated = texts[each.name], each.data and len(each.nodes) > 1
        assert ("take the leader and then its successor away" in text) == each.led
        assert ("lagging replica" in text) == (each.data and len(each.nodes) > 2)
        assert (f"shut down {each.name} during a burst" in text) == bool(each.calls)
        assert (f"kill {each.name} while no requests come" in text) == any(each.name in t.calls for t in tiers)
        assert all(f"drop the responses of {called} to {each.name}" in texts[called] for called in each.calls)
        if not each.led:
            assert set(CLUSTER_WORDS.findall(text)) <= ({"replica", "majorit", "minorit"} if is_replicated else set())
    outcome = FinishedRun(seed=1, outcome=Outcome.VALID, choices={"workload": []}, main_phase=MainPhase(seconds=1))
    warnings = " ".join(summary.warnings([outcome], context.space))
    assert ("snapshot" in warnings) == any(each.data and each.nodes[1:] for each in tiers)


PIPELINE = [tier("front", calls=["back"]), tier("back")]


@pytest.mark.parametrize("tiers", [[tier("front")], PIPELINE])
def test_the_kill_of_a_single_server_has_one_name_under_which_it_is_avoided(tiers):
    context = context_for(tiers, ["kill"])
    names = {strike.name for strike in compositions(context, []) if strike.family == "crash"}
    assert {name for name in names if name.startswith("kill")} == {survey_rows(context)[0].name}


def test_the_users_own_faults_are_surveyed_and_a_kill_stands_in_for_faults_that_the_pool_lacks():
    context = context_for(PIPELINE, ["kill", "clock"])
    context = replace(context, space=Overridden(context.space, own_kinds={"clock"}))
    assert [row.name for row in survey_rows(context)] == [
        *("kill front", "kill back", "inject clock", "inject clock in back", "kill front while back is unreachable")
    ]


@pytest.mark.parametrize(
    ("impossible", "dropped"),
    [
        (("kill", "front0", Obstacle.NO_CHILD), "child process"),
        (("power", "back0", Obstacle.NOTHING_WRITTEN), "power.*back"),
        (("reset", "front0->back0", Obstacle.NO_CONNECTION), "the connections from front to back"),
    ],
)
def test_what_cannot_work_is_not_tried_again(impossible, dropped):
    def names(context):
        return {row.name for row in applicable_rows(context, [*survey_rows(context), *connection_rows(context)])}

    context = context_for(PIPELINE, [*PLAIN, "reset"])
    missing = names(context) - names(replace(context, impossible=frozenset({Impossible(*impossible)})))
    assert missing == {name for name in names(context) if re.search(dropped, name)} != set()


def short_runs():
    space = application().space.original
    return replace(space, options={**space.options, "time-limit": 6})


def test_the_survey_comes_first_and_continues_over_several_runs():
    tasks, outcomes = search(short_runs(), 5, followers=0)
    wanted = [cell.episode for cell in tasks[0].cells if cell.is_required]
    assert len(outcomes[0].main_phase.episodes) < len(wanted) == 5
    assert [each.name for outcome in outcomes for each in outcome.main_phase.episodes][:5] == wanted


@pytest.mark.parametrize(("runs", "forms", "is_complete"), [(9, (), True), (1, (), False), (9, ("scan",), False)])
def test_a_reduction_waits_for_the_survey_unless_no_run_is_left_or_a_form_fails_without_faults(
    runs, forms, is_complete
):
    pending = []

    def reduce(due, outcomes, *_):
        pending.append(SurveyResults(outcomes).table({}).pending)
        return []

    runner = SimpleNamespace(run=lambda tasks, _: ((task, FakeRun(task, 0, 0).play()) for task in tasks))
    due = SimpleNamespace(
        is_scenario=False,
        occurrence=occurrence_of(None, None, ObservedFailure(LOST.failure, after=("no fault",), forms=forms)),
    )
    reducer = SimpleNamespace(due=lambda outcomes, _: outcomes and due, reduce=reduce)
    strategy = RealStrategy(short_runs(), [], reducer=reducer)
    done = list(strategy.run(runner, zip(range(runs), count()), lambda: bool(pending), lambda: None))
    assert (pending == [0], len(pending), len(done) < 9) == (is_complete, 1, True)


CELLS = (Cell("<db>", "kill", "kill db", target="the leader"), Cell("api", "reset", "reset", "<db>", is_required=False))
LOST = finding_of("set: set-full", "lost", "7 is gone", episode=0, has_one_suspect=True)
ELSEWHERE = msgspec.structs.replace(LOST, episode=None, has_one_suspect=False)


def run_with(*outage, complete=True, name="kill db", **fields):
    played = Played("plain fault", name, 70, complete, outage=WriteOutage(*outage) if outage else None)
    verdict = Verdict.INVALID if "failures" in fields else Verdict.VALID
    main_phase = MainPhase(seconds=70, episodes=(played,), cells=CELLS)
    return FinishedRun(seed=1, outcome=Outcome(verdict), main_phase=main_phase, choices={"workload": []}, **fields)


@pytest.fixture
def store(tmp_path):
    return create_search(tmp_path / "search", SearchSettings(options={}, first_seed=1, real=True, version="1"))


@pytest.mark.parametrize(
    ("runs", "text", "pending"),
    [
        ([run_with(1, False, name="another")], "not tried", 1),
        ([run_with(0.01, False)], "no gap", 0),
        ([run_with(1.23, False)], "1.2 s", 0),
        ([run_with(3, True)], "whole fault", 0),
        ([run_with()], "cut short", 1),
        ([run_with(complete=False)], "not tried", 1),
        ([run_with(complete=False)] * 2, "not tried", 0),
        ([run_with(1, False, number=1), run_with(failures=(LOST,))], "failure 1", 0),
        ([run_with(failures=(msgspec.structs.replace(LOST, has_one_suspect=False),))], "failure 1?", 0),
        (
            [
                run_with(
                    failures=(
                        msgspec.structs.replace(LOST, failure=msgspec.structs.replace(LOST.failure, pattern="lost")),
                    )
                )
            ],
            "expected failure",
            0,
        ),
        ([run_with(1, False, failures=(ELSEWHERE,))], "1.0 s*", 0),
        ([run_with(1, False, failures=(ELSEWHERE,)), run_with(2, False)], "2.0 s", 0),
    ],
)
def test_what_a_cell_says(store, runs, text, pending):
    table = survey_table(store, runs)
    assert (table.cells[0].shown.text, table.pending) == (text, pending)
    assert any(note.startswith("*") for note in table.notes()) == text.endswith("*")


def test_the_terminal_the_page_and_the_json_have_the_table_and_say_that_it_is_incomplete(store):
    outcomes, space = [run_with()], cluster().space
    (store.folder / "trials.jsonl").write_bytes(b"".join(map(RUN_LINES.encode, outcomes)))
    explorer = SimpleNamespace(totals=totals_of(outcomes), stop_reason="", keep_going=False, coverage=None)
    session = RealSession(space.plan.experiment, store, explorer, space, None, None, False)
    verdict, _, *lines = session.summary()
    assert verdict.endswith("; the survey is incomplete (0 of 1 fault), and needs about 2 more minutes")
    assert [" ".join(line.split()) for line in lines[:4]] == [
        *("role kill", "<db> cut short", "connection reset", "api to <db> not tried")
    ]
    assert [cell["tried"] for cell in session.to_json()["survey"]["cells"]] == [True, False]
    page = render_search_page(store)
    assert "<db>" not in page
    assert page.index("The survey is incomplete") < page.index("api to &lt;db&gt;") < page.index("What was tried")


@pytest.mark.parametrize(("pause", "waits_s"), [(WriteOutage(16, True, 1), {"pg": 15}), (WriteOutage(4, False), {})])
def test_a_leader_is_fixed_if_no_fault_has_shown_a_failover(pause, waits_s):
    outages = {"kill": WriteOutage(30, True, 15), "pause": pause}
    cells = tuple(Cell("pg", name, name, target=THE_LEADER) for name in outages)
    played = tuple(Played("", name, 30, True, outage=outage) for name, outage in outages.items())
    main_phase = MainPhase(seconds=60, cells=cells, episodes=played)
    results = SurveyResults([FinishedRun(number=0, seed=1, choices={}, outcome=Outcome.VALID, main_phase=main_phase)])
    assert results.waits_for_fixed_leaders() == waits_s
    assert results.table({}).cells[0].shown.text == "whole fault + 15.0 s"


def test_a_result_for_any_node_is_not_shown_as_the_leaders():
    earlier = run_with(0.0, False)
    cells = (msgspec.structs.replace(CELLS[0], target="one node"),)
    earlier = msgspec.structs.replace(earlier, main_phase=msgspec.structs.replace(earlier.main_phase, cells=cells))
    table = SurveyResults([earlier, run_with(name="another", number=1)]).table({})
    assert (next(table.notes()), table.pending) == ("Faults hit one node of <db>.", 1)


@pytest.mark.parametrize("size", [2, 3])
def test_without_durability_no_episode_crashes_a_whole_role(size):
    tiers = [tier("front", size, led=True, calls=["back"]), tier("back")]
    context = context_for(tiers)
    volatile = {"is_durable": False, "volatile_nodes": {node for each in tiers for node in each.nodes}}
    context = replace(context, space=Overridden(context.space, **volatile))
    rows = [*applicable_rows(context, [*survey_rows(context), *connection_rows(context)]), *compositions(context, [])]
    episodes = [*filter(context.allows, (row.episode(context) for row in rows))]
    crashes = [fault for each in episodes for fault in each.faults if fault.kind in ("kill", "power", "terminate")]
    hit = [set(victims(fault, context, tiers)) for fault in crashes if "deposed" not in str(fault)]
    assert hit
    assert all(nodes < set(tiers[0].nodes) for nodes in hit)
