"""What a search has covered after some runs on a fake cluster."""

from collections import Counter
from dataclasses import replace
from functools import cache
from itertools import combinations, count
from pathlib import Path
from random import Random
from types import SimpleNamespace

import msgspec
import pytest

from raftstorm.checkers.cluster.roles import Has
from raftstorm.checkers.raft.scenario_log import Ending, Play
from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.batch.cluster_task import plan_task
from raftstorm.harness.cli.search_session import RealSession
from raftstorm.harness.episodes.context import Background, RunContext, single_fault
from raftstorm.harness.episodes.table import CRASH, LAG, TABLE
from raftstorm.harness.nemesis.commands import Heal, Inject, Load
from raftstorm.harness.nightly import search_record
from raftstorm.harness.options.loading import normalize
from raftstorm.harness.scenarios.catalog import SCENARIOS
from raftstorm.harness.schedules import write_script
from raftstorm.harness.schedules.episodes import in_a_row
from raftstorm.harness.schedules.passes import keep_faults, repeat
from raftstorm.harness.search.real.compositions import COINCIDENCES, TriggeredFault, compositions
from raftstorm.harness.search.real.items import list_awaited_events, listed_events
from raftstorm.harness.search.real.planner import Planner
from raftstorm.harness.search.real.situations import CATCH_UP, ELECTION, OUTAGE, START_UP, STEADY
from raftstorm.harness.search.real.space import read_space
from raftstorm.harness.search.real.strategy import RealStrategy
from raftstorm.harness.search.real.summary import add_up, item_rows
from raftstorm.harness.search.real.timing import Observed, estimate_timing
from raftstorm.harness.search.search_page import render_search_page, totals_of
from raftstorm.harness.search.search_store import SearchSettings, create_search
from raftstorm.harness.shrink.real.episodes import backgrounds_of, into_episodes
from raftstorm.harness.shrink.real.naming import describe_fault
from raftstorm.results.bugs.finished_run import RUN_LINES, FinishedRun, Outcome
from raftstorm.results.bugs.main_phase import MainPhase, Played
from raftstorm.results.storage.store import RunFolder
from tests.command import command
from tests.harness.search.real import compacting
from tests.harness.search.real.contexts import cluster
from tests.harness.search.real.fake_cluster import EVENTS, FakeRun, search
from tests.results.bugs.findings import finding_of

pytestmark = pytest.mark.skipif("power" in LocalBackend.unavailable(), reason="this machine has no faulty disks")
RENAMED = "disk sync .; unsynced: renaming tmp to db"
ALL_EVENTS = {listed for events in EVENTS.values() for event in events for listed in listed_events(event)}


def space_of(**options):
    return read_space(normalize({"system": f"{compacting.__file__}:WITH_STATUS", "cluster": "local", **options}))[0]


@cache
def long_search():
    return search(space_of(), 30)


def episodes(outcomes):
    return [played for outcome in outcomes for played in outcome.main_phase.episodes]


@pytest.mark.heavy
def test_eight_runs_try_every_family_and_twelve_every_kind_of_fault():
    outcomes = long_search()[1][:8]
    assert not {each.family for each in episodes(outcomes[:3])} & {*COINCIDENCES}
    families = {name for name, total in add_up(outcomes).families.items() if total.episodes}
    awaited_events = ("during an election", "during start-up", "during catch-up", "at other times")
    assert families >= {row.family for row in TABLE} | {f"crash point {awaited}" for awaited in awaited_events}
    assert families >= {"log event", "disk error at a crash point", "the system's own fault", *COINCIDENCES[:3]}
    assert {kind for outcome in long_search()[1][:12] for kind in outcome.faults} == {*space_of().kinds, "trigger"}


@pytest.mark.parametrize(
    ("names", "changed", "is_trusted"), [("abc", [], True), ("a", [], False), ("abc", ["timeout"], False)]
)
def test_a_plan_fits_its_run_where_episodes_are_known_to_be_slow(names, changed, is_trusted):
    """Otherwise the time limit cuts off the restarts, which come last."""
    survey = MainPhase(seconds=30, episodes=tuple(Played("plain fault", name, 10.0, True) for name in names))
    planner = Planner(cluster(), [Observed(frozenset(changed), survey)], frozenset(), is_early=True)
    planned = len(planner.plan(length_s=40, limit_s=60))
    assert planned == 4 if is_trusted else planned > 8


@pytest.mark.parametrize("ending", Ending)
def test_only_a_scenario_that_has_passed_replaces_its_row(ending):
    covered = {row.name: row.covered_by for row in TABLE if row.covered_by}
    assert {*covered.values()} <= {*SCENARIOS}
    plays = tuple(Play(name, ending) for name in covered.values())
    scenarios = FinishedRun(number=99, seed=0, outcome=Outcome.VALID, choices={"scenario": []}, scenarios=plays)
    strategy = RealStrategy(space_of(**{"time-limit": 5000}), [*long_search()[1][:4], scenarios])
    left_out = {row.name for row in TABLE} - {episode.name for episode in strategy.task(5, 5).episodes}
    assert left_out == ({*covered} if ending is Ending.PASSED else set())


def test_every_row_is_played_and_every_event_is_struck_at():
    outcomes = long_search()[1]
    assert {(row.name,) for row in TABLE} <= {played.choices for played in episodes(outcomes)}
    fired = {row.event: row.fired for row in item_rows(outcomes)}
    assert all(fired[event] for event in ALL_EVENTS)
    assert fired["disk sync wal"].keys() >= {"power", "kill", "eio", "stall"}
    assert fired["disk sync wal; unsynced: new data of snap"]["power"]
    assert any("idle" in actions for actions in fired.values())


@pytest.mark.parametrize(
    ("nodes", "too_large"), [(2, {"bridge", "majorities-ring"}), (3, {"majorities-ring"}), (4, set())]
)
def test_no_partition_needs_more_nodes_than_the_cluster_has(nodes, too_large):
    context = replace(context_of(), replicas=[f"n{number + 1}" for number in range(nodes)])
    chosen = {single_fault("partition", context)[0].variant for _ in range(200)}
    assert context.space.kinds["partition"].variants.keys() - chosen == too_large


def test_no_trigger_waits_for_what_its_episode_or_the_settings_cannot_cause():
    for outcome in long_search()[1]:
        # The fake cluster's only catching up is from a snapshot, for which a deposed leader is not away long enough.
        excused = sum("deposed" in each.name for each in outcome.main_phase.episodes)
        assert len(outcome.main_phase.interrupted) >= len(outcome.main_phase.armed) - excused


def test_each_event_is_struck_at_before_any_is_struck_at_again():
    events = [each.choices[1] for each in episodes(long_search()[1]) if each.family == "log event"]
    assert len({*events[:3]}) == 3
    reached = add_up(long_search()[1][:8])
    assert reached.disk_calls_tried == reached.disk_calls_seen == 7


def test_the_second_half_of_a_search_tries_what_the_first_did_not_and_pairs_come_before_triples():
    for family in COINCIDENCES[:3]:
        choices = [each.choices for each in episodes(long_search()[1]) if each.family == family]
        assert len({*choices}) == len(choices) > 8
        pairs = [{*combinations(each, 2)} for each in choices[:8]]
        assert all(own - set().union(*pairs[:position]) for position, own in enumerate(pairs))


def moments_of(events):
    return list_awaited_events([Observed(frozenset(), MainPhase(seconds=1, events=events))], frozenset())


@cache
def usual_space():
    return space_of()


def context_of(**fields):
    return RunContext(
        usual_space(), replace(estimate_timing([], ()), followers=2), ["n1", "n2", "n3"], Random(1), **fields
    )


def composed(events, **fields):
    context = context_of(**fields)
    return {each.name: each.episode(context) for each in compositions(context, moments_of(events))}


def test_unsynced_things_are_listed_where_a_server_regularly_relies_on_them_and_replacements_come_first():
    counts = {
        "rename c; unsynced: new data of b": 10,
        "sync wal; unsynced: new data of b": 21,
        "sync vote; unsynced: truncation of vote": 20,
        "rename b; unsynced: new data of tmp": 10,
        "sync wal; unsynced: creating dir/a": 20,
        "sync wal; unsynced: truncation of vote": 9,
        "sync other; unsynced: new data of b": 1,
        "sync b; unsynced: new data of b": 20,
        "sync dir; unsynced: creating dir/a": 20,
        "rename d; unsynced: creating dir/a": 20,
    }
    awaited_events = moments_of({f"disk {point}": {CATCH_UP: count} for point, count in reversed(counts.items())})
    listed = [
        str(each.point) for each in sorted(awaited_events, key=lambda each: each.crash_order) if each.point.unsynced
    ]
    assert listed == [*counts][:6]


@pytest.mark.parametrize(("later_runs", "paths"), [(1, {"wal", "conf.vbyaxg"}), (2, {"wal"})])
def test_a_crash_point_that_never_recurs_is_soon_forgotten(later_runs, paths):
    usual = {"disk sync wal": {ELECTION: 1}}
    seen = [usual | {"disk sync conf.vbyaxg": {ELECTION: 1}}, *[usual] * later_runs]
    runs = [Observed(frozenset(), MainPhase(seconds=1, events=events)) for events in seen]
    assert {each.point.path for each in list_awaited_events(runs, frozenset())} == paths


@pytest.mark.parametrize(
    ("counts", "situations"),
    [
        pytest.param([{CATCH_UP: 3}] * 4, {CATCH_UP}, id="every catch-up"),
        pytest.param([{CATCH_UP: 30}, {}, {}, {}], None, id="a random id in its text"),
        pytest.param([{CATCH_UP: 1}, {CATCH_UP: 1}, {}, {}], None, id="after an accident"),
        pytest.param([{STEADY: 3}] * 4, None, id="too seldom for a short wait"),
        pytest.param([{STEADY: 3, ELECTION: 5}] * 4, {ELECTION}, id="an election, with imprecise times"),
        pytest.param([{STEADY: 50, ELECTION: 5}] * 4, {STEADY}, id="routine"),
        pytest.param([{"compact": 1}, {}, {}, {}], {"compact"}, id="a task that one run started"),
        pytest.param([{"compact": 1}, {STEADY: 3}, {}, {}], None, id="by chance during a task"),
    ],
)
def test_a_line_is_awaited_only_where_it_is_likely_to_come(counts, situations):
    played = (Played("family", "name", 5, True),) * 10
    events = [{"log line": each} if each else {} for each in counts]
    runs = [Observed(frozenset(), MainPhase(seconds=50, episodes=played, events=each)) for each in events]
    assert [each.situations for each in list_awaited_events(runs, frozenset())] == ([situations] if situations else [])


def test_a_line_about_an_absent_peer_is_awaited_on_any_node_while_a_replica_is_behind():
    found = compositions(context_of(), moments_of({"log sending a snapshot": {OUTAGE: 9}}))
    assert {each.choices[0] for each in found if isinstance(each, TriggeredFault)} == {
        "a node while a replica is behind"
    }


def test_a_rare_line_comes_before_a_routine_one_unless_it_has_never_recurred():
    awaited_events = moments_of({"log once": {CATCH_UP: 1}, "log routine": {CATCH_UP: 90}, "log rare": {CATCH_UP: 3}})
    assert [each.event for each in sorted(awaited_events, key=lambda m: m.crash_order)] == [
        "log rare",
        "log routine",
        "log once",
    ]


@pytest.mark.parametrize(
    ("counts", "situations"),
    [
        ({ELECTION: 90, STEADY: 60}, {STEADY}),
        ({ELECTION: 90, STEADY: 10}, {ELECTION}),
        ({ELECTION: 90, CATCH_UP: 50, START_UP: 5}, {ELECTION, CATCH_UP}),
        ({START_UP: 90, STEADY: 60}, {START_UP, STEADY}),
    ],
)
def test_an_event_belongs_to_its_usual_situations_and_a_frequent_one_to_no_election(counts, situations):
    assert moments_of({"disk sync wal": counts})[0].situations == situations


@pytest.mark.parametrize(
    ("name", "family", "order", "step"),
    [
        ("kill a replica when it is about to rename db as it catches up", "crash point during catch-up",
         "+away +trigger -away -trigger", {"node": "absent", "target": "node", "do": "kill", "for": 0.05}),
        ("kill a follower when it is about to sync . (unsynced: renaming tmp to db)", "crash point at other times",
         "+trigger -trigger", {"points": [RENAMED.removeprefix("disk ")], "do": "kill"}),
        ("kill the leader when a follower is about to rename db", "coincidence at a crash point",
         "+trigger -trigger", {"node": "follower", "target": "leader", "for": 2.0}),
        ("isolate the other nodes when a node is about to rename db while a replica is behind",
         "coincidence at a crash point", "+away +trigger -away -trigger", {"node": "any", "target": "others"}),
        ("return EIO to a follower when it is about to rename db", "disk error at a crash point",
         "+trigger -trigger", {"do": "eio", "points": ["rename db"]}),
        ("return EIO to a replica when it is about to rename db as it catches up", "coincidence at a crash point",
         "+away +trigger -away -trigger", {"do": "eio"}),
        ('pause a node when it logs "voting" during an election', "log event",
         "+trigger +away -away -trigger", {"on": "log voting", "for": 2.0}),
        ("power off the leader while a replica is behind", "coincidence of two faults",
         "+away +strike -away -strike", {}),
        ("power off the leader after a deposed leader was away", "coincidence of two faults",
         "+away -away +strike -strike", {}),
        ("power off the leader", "failover", "+strike -strike", {}),
        ("power off all nodes", "crash", "+strike -strike", {}),
    ],
)  # fmt: skip
def test_a_composition_brings_its_state_about_and_strikes_at_its_moment(name, family, order, step):
    episode = composed({"disk rename db": {STEADY: 9}, RENAMED: {STEADY: 9}, "log voting": {ELECTION: 3}})[name]
    script = in_a_row([episode], estimate_timing([], ()).ready, 60)
    roles = {fault.id: {"trigger": "trigger", "power": "strike"}.get(fault.kind, "away") for fault in script.faults}
    actions = [step for step in script.program() if isinstance(step, Inject | Heal)]
    played = " ".join(("+" if isinstance(step, Inject) else "-") + roles[step.id] for step in actions)
    assert (episode.family, played) == (family, order)
    steps = [fault.exact["steps"][0] for fault in script.faults if fault.kind == "trigger"]
    assert all(step.items() <= each.items() for each in steps)


def test_families_share_the_time_so_that_a_slow_recovery_and_a_repetition_are_rare():
    totals = add_up(long_search()[1]).families
    fresh = [totals[family].seconds for family in COINCIDENCES[:3]]
    assert max(fresh) < 1.3 * min(fresh)
    assert 0.2 * min(fresh) < totals["one-way failover"].seconds < 0.8 * min(fresh)
    played = Counter(each.family for each in episodes(search(space_of(nemesis="kill"), 8, total_crash_s=100)[1]))
    assert 0 < played[CRASH] < played["failover"] / 3


def test_a_family_counts_as_tried_only_if_its_faults_took_effect():
    outcome = long_search()[1][1]
    first, *others = outcome.main_phase.episodes
    missed = [msgspec.structs.replace(each, complete=False) for each in others]
    main_phase = msgspec.structs.replace(outcome.main_phase, episodes=(first, *missed))
    assert add_up([msgspec.structs.replace(outcome, main_phase=main_phase)]).coverage().startswith("1 of ")


def test_two_of_the_first_runs_are_saturated_and_later_ones_vary_the_load_the_latency_and_the_power_semantics():
    tasks = long_search()[0]
    assert [task.background for task in tasks[:3]] == ["", "light load", ""]
    assert {task.background for task in tasks} >= {
        "trickle",
        "light load, idle",
        "light load, latency",
        "trickle, latency",
    }
    for task in tasks:
        rates = {load.per_second for _, load in task.script.timetable.changes}
        assert (task.choices["rate"] < 20) == ("trickle" in task.background)
        assert 0 not in rates or "idle" in task.background
        backgrounds = [describe_fault(each) for each in backgrounds_of(task.script)]
        assert backgrounds == ["slow links"] * ("latency" in task.background)
    assert any(Load(0) in [change for _, change in task.script.timetable.changes] for task in tasks)
    assert 0 < sum(task.script.has_strict_power for task in tasks) < len(tasks) / 5


def test_a_given_rate_stays_as_it_is():
    assert not any(task.script.timetable.changes for task in search(space_of(rate=50), 8)[0])


def test_a_stored_schedule_keeps_each_change_of_the_load_with_its_episode(tmp_path):
    for task in filter(lambda task: task.script.changes_load, long_search()[0]):
        (tmp_path / "schedule.toml").write_text(write_script(task.script))
        experiment = msgspec.structs.replace(task.experiment, schedule=str(tmp_path / "schedule.toml"))
        stored = into_episodes(plan_task(replace(task, experiment=experiment)).script)
        for planned, episode in zip(task.episodes, stored.episodes, strict=True):
            twice = repeat(keep_faults(stored, {fault.id for fault in episode.faults}), 2, 0).numbered()
            loads = [step for step in planned.steps if isinstance(step, Load)]
            assert [change for _, change in twice.timetable.changes] == 2 * loads
            FakeRun(replace(task, script=twice), 2, 0).play()


def test_most_runs_have_the_first_safe_values_and_some_the_defaults():
    settings = Counter(tuple(task.choices["param"]) for task in long_search()[0])
    assert settings[("threshold=2",)] > 3 * settings[()] > 0


def test_episodes_wait_only_for_the_cluster_and_restarts_come_last():
    for task in long_search()[0][1:]:
        firsts = [fault for fault in task.script.spans if fault.episode]
        assert all(fault.begin_when.all_nodes and not fault.begin_when.served_share for fault in firsts)
        assert "idle" in task.background or all(fault.begin_when.writes for fault in firsts)
        kinds = [{fault.kind for fault in episode.faults} for episode in task.episodes]
        last_partition = max((index for index, each in enumerate(kinds) if each == {"partition"}), default=0)
        assert not any("kill" in each for each in kinds[:last_partition])


def test_every_schedule_is_valid_and_is_read_back_as_it_was(tmp_path):
    for task in long_search()[0][:14]:
        (tmp_path / "schedule.toml").write_text(write_script(task.script))
        experiment = msgspec.structs.replace(task.experiment, schedule=str(tmp_path / "schedule.toml"))
        assert plan_task(replace(task, experiment=experiment)).script.timetable == task.script.timetable


def test_a_system_without_a_leader_gets_the_rows_that_need_none():
    played = {each.choices[0] for each in episodes(search(space_of(), 12, followers=0)[1][1:])}
    assert "the leader" not in played
    assert played & {row.name for row in TABLE} == {row.name for row in TABLE if Has.LEADER not in row.needs}


def test_a_run_that_is_still_going_counts_for_the_next():
    strategy = RealStrategy(space_of(), long_search()[1][:1])
    first, second = ({each.name for each in strategy.task(number, 7).episodes} for number in (1, 2))
    assert not first & second & {row.name for row in TABLE if row.family in (LAG, CRASH)}


def test_episodes_that_exceed_the_time_limit_leave_room_for_the_others():
    tasks, _ = search(space_of(nemesis="pause", **{"time-limit": 3}), 8)
    assert all(task.script.faults for task in tasks)


def test_a_search_ends_within_its_time():
    spent_s = []

    def run(tasks, tick):
        for task in tasks:
            outcome = FakeRun(task, 2, 0).play()
            spent_s.append(outcome.seconds - max(0, outcome.main_phase.seconds - task.choices["time-limit"]))
            yield task, outcome

    strategy = RealStrategy(space_of(), [], lambda: 100 - sum(spent_s))
    list(strategy.run(SimpleNamespace(run=run), zip(range(20), count()), lambda: False, lambda: None))
    assert 85 < sum(spent_s) < 100.1


def test_the_next_night_knows_everything_that_was_tried(tmp_path, monkeypatch):
    monkeypatch.setattr(search_record, "MAX_OUTCOMES", 3)
    outcomes = long_search()[1]
    (tmp_path / "night").mkdir()
    run = SimpleNamespace(result_folder=tmp_path / "night", cell="search", experiment=space_of().plan.experiment)
    search_record.save_record(run, tuple(outcomes))
    kept = search_record.load_record(run)
    assert len(kept) == 3
    assert RealStrategy(space_of(), kept).task(3, 1).episodes[0].family == "plain fault", "it is surveyed again"
    assert {each.choices for each in episodes(kept)} == {each.choices for each in episodes(outcomes)}
    assert {row.event for row in item_rows(kept) if row.fired} >= {"log replaying", "disk rename snap"}


def test_the_summary_stays_short_and_the_page_accounts_for_the_time(tmp_path):
    *outcomes, last = long_search()[1]
    main_phase = msgspec.structs.replace(last.main_phase, armed=(("log <never>", "kill"),))
    outcomes += [msgspec.structs.replace(last, main_phase=main_phase, outcome=Outcome.UNKNOWN, reasons=("slow",))] * 20
    store = create_search(tmp_path / "search", SearchSettings(options={}, first_seed=1, real=True, version="1"))
    (store.folder / "trials.jsonl").write_bytes(b"".join(map(RUN_LINES.encode, outcomes)))
    space = space_of(system="etcd", expected=["stale read", "lease expired late", "missed at compaction"])
    explorer = SimpleNamespace(totals=totals_of(outcomes), stop_reason="", keep_going=False, coverage=None)
    lines = [*RealSession(space.plan.experiment, store, explorer, space, None, None, False).summary()]
    assert lines[0].startswith("VALID")
    assert len(lines) <= 7 + 5  # the scenarios and the table have five, and the command adds the path of the report
    assert ("log <never>", "", {}, ["kill"]) in item_rows(outcomes)
    page = render_search_page(store)
    assert "log &lt;never&gt;" in page
    *parts, total = (int(row.partition("</td></tr>")[0].rpartition(">")[2]) for row in page.split('class="time"')[1:])
    assert total == round(sum(outcome.seconds for outcome in outcomes))
    assert sum(parts) == pytest.approx(total, abs=len(parts) / 2)


def test_a_search_in_which_no_fault_took_effect_is_unknown():
    outcomes = [msgspec.structs.replace(outcome, faults={}) for outcome in long_search()[1]]
    assert totals_of(outcomes).inconclusive_reason == "no fault took effect"
    assert totals_of(search(space_of(nemesis="none"), 2)[1]).inconclusive_reason is None


@pytest.mark.heavy
@pytest.mark.usefixtures("in_tmp_path")
@pytest.mark.parametrize(
    ("nodes", "seed"), [(3, 1), *(pytest.param(*case, marks=pytest.mark.slow) for case in [(3, 5), (5, 2)])]
)
def test_a_replica_that_fell_behind_becomes_the_leader_of_a_simulated_cluster(nodes, seed):
    timing = replace(estimate_timing([], ()), timeout_s=20)
    context = RunContext(space_of(), timing, [f"n{number + 1}" for number in range(nodes)], Random(seed))
    script = in_a_row([next(row for row in TABLE if row.family == LAG).episode(context)], timing.ready, 60)
    Path("schedule.toml").write_text(write_script(script))
    options = f"--cluster sim --nodes {nodes} --workload set --seed 1 --rate 50 --time-limit 60 --name run"
    assert command("run", "--schedule", "schedule.toml", *options.split()) == 0
    folder = RunFolder(Path("results/runs/run"))
    end_ns = max(event.time for event in folder.history().nemesis if event.fault)
    polls = [poll for poll in folder.statuses() if poll.get("role") == "leader" and poll["time"] < end_ns]
    assert [[max(polls, key=lambda poll: poll["term"])["node"]]] == script.faults[0].exact["groups"]


ROUTINE = {"disk write wal": {STEADY: 900}, "disk sync wal": {STEADY: 800}, "disk create lock": {START_UP: 3}}


def triggers_of(episode):
    return [fault.exact["steps"] for fault in episode.faults if fault.kind == "trigger"]


@pytest.mark.parametrize(
    ("name", "family", "strikes"),
    [
        ("kill the leader when a follower stores a request", "failover during a request", 3),
        ("return EIO to a follower when it stores a request", "disk error during a request", 3),
        ("kill all nodes when a follower is about to write wal", "coincidence at a crash point", 1),
        ("return ENOSPC to the leader when it is about to write wal", "disk error at a crash point", 1),
        ("return ENOSPC to a node when it is about to create lock as it restarts", "disk error at a crash point", 1),
        ("kill a node when it is about to create lock as it restarts", "crash point during start-up", 1),
        ("power off a node when it is about to sync vote (unsynced: truncation of vote) during an election",
         "power failure with unsynced data", 3),
        ("kill a node when it is elected during an election", "change of role", 1),
        ('kill the other nodes when a node logs "compacting" during idle', "coincidence at a log event", 1),
    ],
)  # fmt: skip
def test_a_strike_is_repeated_where_its_effect_is_left_to_chance(name, family, strikes):
    events = {
        "disk sync vote; unsynced: truncation of vote": {ELECTION: 3},
        "elected": {ELECTION: 3},
        "log compacting": {"idle": 3},
    }
    episode = composed(ROUTINE | events)[name]
    assert (episode.family, len(triggers_of(episode))) == (family, strikes)


@pytest.mark.parametrize(
    "name",
    [
        "kill the leader when the leader is about to write wal",
        "return ENOSPC to a follower when it is about to sync wal",
        "pause a follower when it is about to sync wal",
        "kill a follower when it is about to create lock",
        "kill a follower when it is about to sync wal (unsynced: new data of snap)",
        "power off the leader when a follower is about to sync wal (unsynced: new data of snap)",
        'return EIO to a follower when it logs "working"',
        "kill the leader during an election",
        "kill a follower when it stores a request",
    ],
)
def test_what_cannot_happen_or_cannot_matter_is_not_composed(name):
    events = {"disk sync wal; unsynced: new data of snap": {STEADY: 9}, "log working": {STEADY: 9}}
    assert name not in composed(ROUTINE | events)


def test_after_a_disk_error_a_server_writes_on_before_it_is_restarted():
    episode = composed(ROUTINE)["return ENOSPC to a follower when it stores a request"]
    for error, restart in triggers_of(episode):
        assert (error["on"], error["do"], "skip" in error) == ("disk write *", "enospc", True)
        assert (restart["on"], restart["do"], restart["after"] > 0) == ("applied", "kill", True)


def test_errors_come_first_at_the_usual_write_and_crashes_at_the_rare_call():
    context = context_of()
    awaited_events = moments_of(
        {"disk write wal": {STEADY: 90}, "disk write meta": {STEADY: 5}, "disk rename db": {STEADY: 99}}
    )
    ordered = sorted(
        (each for each in compositions(context, awaited_events) if isinstance(each, TriggeredFault)),
        key=lambda each: each.priority,
    )

    def points(action):
        return [
            *dict.fromkeys(
                str(each.awaited.point) for each in ordered if each.action == action and each.awaited.occurrences
            )
        ]

    assert points("eio") == ["write wal", "write meta", "rename db"]
    assert points("kill") == ["rename db", "write meta", "write wal"]


@pytest.mark.parametrize(
    ("name", "kind", "target", "is_lasting"),
    [
        ("isolate the leader", "partition", "isolate-leader", True),
        ("isolate the followers", "partition", {"groups": [["follower-1", "follower-2"]]}, True),
        ("pause the followers", "pause", "followers", True),
        ("kill the followers", "kill", "followers", False),
    ],
)
def test_a_fault_at_once_lasts_if_it_needs_an_election(name, kind, target, is_lasting):
    fault, *waits, _ = composed({})[name].steps
    assert (fault.kind, fault.variant or fault.exact, bool(waits)) == (kind, target, is_lasting)


@pytest.mark.parametrize(
    ("name", "rates"),
    [
        ("kill all nodes", [0, 100]),
        ("kill a follower when it is about to write wal", [15, 100]),
        ("kill a node when it is about to create lock as it restarts", [0, 100]),
    ],
)
def test_an_idle_cluster_keeps_a_trickle_for_a_moment_that_needs_requests(name, rates):
    episode = composed(ROUTINE, background=Background(is_idle=True, full_rate=100))[name]
    assert [step.per_second for step in episode.steps if isinstance(step, Load)] == rates


def test_under_a_trickle_an_absent_replica_misses_a_burst_of_writes():
    episode = composed({}, background=Background(max_rate=15, full_rate=100))[
        "kill the leader while a replica is behind"
    ]
    assert [step.per_second for step in episode.steps if isinstance(step, Load)] == [100, 15]


@pytest.mark.parametrize(
    ("background", "rates"),
    [
        (Background(full_rate=100), [15, 100]),
        (Background(is_idle=True, full_rate=100), [15, 100]),
        (Background(max_rate=15, full_rate=100), []),
        (Background(), []),
    ],
)
def test_a_single_request_is_struck_under_a_trickle_unless_the_user_has_fixed_the_rate(background, rates):
    episode = composed(ROUTINE, background=background)["pause the leader when a follower stores a request"]
    assert [step.per_second for step in episode.steps if isinstance(step, Load)] == rates


def test_no_request_is_struck_where_no_write_to_a_disk_was_seen():
    assert not any("stores a request" in name for name in composed({"disk sync wal": {STEADY: 9}}))


def test_a_background_needs_an_episode():
    assert in_a_row([], estimate_timing([], ()).ready, 60, Inject("clock", "strobe-all")).faults == []


@pytest.mark.parametrize(("number", "avoided"), [(1, ("power off all nodes",)), (11, ())])
def test_the_episode_that_a_crash_followed_is_avoided_in_most_runs(number, avoided):
    calibration = long_search()[1][0]
    crash = finding_of("server-exits", "node-failed", "panic", after=("restart",), episode=1, hides_others=True)
    failed = msgspec.structs.replace(calibration, outcome=Outcome.INVALID, failures=(crash,))
    assert RealStrategy(space_of(), [failed]).task(number, 1).avoided == avoided


@pytest.mark.parametrize(
    ("name", "max_rate", "rates"),
    [
        ("kill a follower when it is about to write wal", 30, [100, 30]),
        ("kill a follower when it is about to write wal", 15, []),
        ("kill a node when it is about to create lock as it restarts", 30, []),
        ("kill all nodes", 30, []),
    ],
)
def test_a_light_load_rises_only_for_a_moment_that_needs_requests(name, max_rate, rates):
    episode = composed(ROUTINE, background=Background(max_rate, full_rate=100))[name]
    assert [step.per_second for step in episode.steps if isinstance(step, Load)] == rates


def test_a_trigger_stops_waiting_soon_after_its_state_has_passed():
    def wait_s(name):
        [fired] = [step for step in composed(ROUTINE)[name].steps if getattr(step, "fired", False)]
        return fired.timeout_s

    assert wait_s("kill a node when it is about to create lock as it restarts") == 1.0
    assert wait_s("kill a replica when it is about to write wal as it catches up") == 2.5
