"""What a search has covered after some runs on a fake cluster."""

from collections import Counter
from dataclasses import replace
from functools import cache
from itertools import count, product
from pathlib import Path
from random import Random
from types import SimpleNamespace

import msgspec
import pytest

from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.cli.search_session import RealSession
from raftstorm.harness.exploring.real_search.episodes import CRASH, LAG, TABLE, Scene
from raftstorm.harness.exploring.real_search.items import Item, ItemList, applies, listed_events
from raftstorm.harness.exploring.real_search.reach import CATCH_UP, STEADY, Reach
from raftstorm.harness.exploring.real_search.schedule import compile_episodes
from raftstorm.harness.exploring.real_search.space import read_space
from raftstorm.harness.exploring.real_search.strategy import RealStrategy
from raftstorm.harness.exploring.real_search.summary import add_up, item_rows
from raftstorm.harness.exploring.real_search.timing import Observed, estimate_timing, observed
from raftstorm.harness.exploring.real_search.worker import plan_trial
from raftstorm.harness.exploring.search_page import render_search_page, totals_of
from raftstorm.harness.exploring.search_store import SearchSettings, create_search
from raftstorm.harness.nightly import search_record
from raftstorm.harness.run.config.loading import normalize
from raftstorm.harness.schedules import write_script
from raftstorm.results.storage.store import RunFolder
from tests.command import command
from tests.harness.exploring.real_search import compacting
from tests.harness.exploring.real_search.fake_cluster import EVENTS, FakeRun, search

pytestmark = pytest.mark.skipif("power" in LocalBackend.unavailable(), reason="this machine has no faulty disks")
ALL_EVENTS = {listed for events in EVENTS.values() for event in events for listed in listed_events(event)}


def space_of(**options):
    return read_space(normalize({"system": compacting.__file__, "cluster": "local", **options}))[0]


@cache
def long_search():
    return search(space_of(), 30)


def episodes(outcomes):
    return [played for outcome in outcomes for played in outcome.reach.episodes]


def test_eight_runs_try_every_family_and_every_kind_of_fault():
    outcomes = long_search()[1][:8]
    families = {name for name, total in add_up(outcomes).families.items() if total.episodes}
    moments = ("during an election", "during start-up", "during catch-up", "at other times")
    assert families >= {row.family for row in TABLE} | {f"crash point {moment}" for moment in moments}
    assert families >= {"log event", "disk error at a crash point", "the system's own fault"}
    assert {kind for outcome in outcomes for kind in outcome.faults} == {*space_of().kinds, "trigger"}


def test_every_row_is_played_and_every_item_fires():
    outcomes = long_search()[1]
    assert {row.name for row in TABLE} <= {played.name for played in episodes(outcomes)}
    wanted = {
        Item(event, action) for event, action in product(ALL_EVENTS, space_of().actions) if applies(action, event)
    }
    assert {Item("log replaying", "idle"), Item("disk sync wal; unsynced: new data of snap", "power")} <= wanted
    assert ItemList(observed(outcomes)).fired.keys() >= wanted


def test_no_trigger_waits_for_what_its_episode_or_the_settings_cannot_cause():
    for outcome in long_search()[1]:
        assert len(outcome.reach.interrupted) == len(outcome.reach.armed)


def test_each_event_is_struck_at_before_any_is_struck_at_again():
    fired = [event for outcome in long_search()[1] for event, action in outcome.reach.interrupted]
    assert len({*[event for event in fired if event.startswith("log ")][:3]}) == 3
    reached = add_up(long_search()[1][:5])
    assert reached.disk_calls_tried == reached.disk_calls_seen == 7


def listed_targets(events):
    items = ItemList([Observed(frozenset(), Reach(seconds=1, events=events))])
    return sorted(items.targets(["power"], frozenset()), key=items.rank)


def test_unsynced_things_are_listed_where_a_server_regularly_relies_on_them_and_renames_come_first():
    counts = {
        "sync wal; unsynced: creating dir/a": 20,
        "sync wal; unsynced: new data of b": 20,
        "sync vote; unsynced: truncation of vote": 20,
        "rename c; unsynced: new data of b": 10,
        "sync other; unsynced: new data of b": 1,
        "sync b; unsynced: new data of b": 20,
        "sync dir; unsynced: creating dir/a": 20,
    }
    targets = listed_targets({f"disk {point}": {CATCH_UP: count} for point, count in counts.items()})
    listed = [each.item.event.removeprefix("disk ") for each in targets if "unsynced" in each.family]
    assert listed == [*counts][3::-1]


def test_no_situation_is_provoked_for_an_event_that_is_frequent_anyway():
    assert [each.situation for each in listed_targets({"disk sync wal": {CATCH_UP: 90, STEADY: 60}})] == [STEADY]


def test_families_share_the_time_so_that_a_slow_recovery_is_rare():
    seconds = [total.seconds for total in add_up(long_search()[1]).families.values()]
    assert max(seconds) < 1.3 * min(seconds)
    played = Counter(each.family for each in episodes(search(space_of(nemesis="kill"), 8, total_crash_s=100)[1]))
    assert 0 < played[CRASH] < played["failover"] / 4


def test_most_runs_have_the_first_safe_values_and_some_the_defaults():
    settings = Counter(tuple(trial.choices["param"]) for trial in long_search()[0])
    assert settings[("threshold=2",)] > 3 * settings[()] > 0


def test_episodes_wait_only_for_the_cluster_and_restarts_come_last():
    for trial in long_search()[0][1:]:
        firsts = [fault for fault in trial.script.faults if fault.episode]
        assert all(fault.begin_when.writes and not fault.begin_when.served_share for fault in firsts)
        kinds = [{fault.kind for fault in episode.faults} for episode in trial.episodes]
        last_partition = max((index for index, each in enumerate(kinds) if each == {"partition"}), default=0)
        assert not any("kill" in each for each in kinds[:last_partition])


def test_every_schedule_is_valid_and_is_read_back_as_it_was(tmp_path):
    for trial in long_search()[0][:14]:
        (tmp_path / "schedule.toml").write_text(write_script(trial.script))
        experiment = msgspec.structs.replace(trial.experiment, schedule=str(tmp_path / "schedule.toml"))
        assert plan_trial(replace(trial, experiment=experiment)).script == trial.script


def test_a_system_without_a_leader_gets_the_rows_that_need_none():
    played = {each.name for each in episodes(search(space_of(), 8, followers=0)[1][1:])}
    assert played & {row.name for row in TABLE} == {row.name for row in TABLE if not row.needs_leader}


def test_a_run_that_is_still_going_counts_for_the_next():
    strategy = RealStrategy(space_of(), long_search()[1][:1])
    first, second = ({each.name for each in strategy.trial(number, 7).episodes} for number in (1, 2))
    assert not first & second & {row.name for row in TABLE if row.family in (LAG, CRASH)}


def test_episodes_that_exceed_the_time_limit_leave_room_for_the_others():
    trials, _ = search(space_of(nemesis="pause", **{"time-limit": 3}), 8)
    assert all(trial.script.faults for trial in trials)


def test_a_search_ends_within_its_time():
    spent_s = []

    def run(trials, tick):
        for trial in trials:
            outcome = FakeRun(trial, 2, 0).play()
            spent_s.append(outcome.wall_s - max(0, outcome.reach.seconds - trial.choices["time-limit"]))
            yield trial, outcome

    strategy = RealStrategy(space_of(), [], lambda: 100 - sum(spent_s))
    list(strategy.run(SimpleNamespace(run=run), zip(range(20), count()), lambda: False, lambda: None))
    assert 85 < sum(spent_s) < 100.1


def test_the_next_night_knows_every_item_that_was_tried(tmp_path, monkeypatch):
    monkeypatch.setattr(search_record, "MAX_OUTCOMES", 3)
    outcomes = long_search()[1]
    (tmp_path / "night").mkdir()
    run = SimpleNamespace(result_folder=tmp_path / "night", cell="search", experiment=space_of().plan.experiment)
    search_record.save_record(run, tuple(outcomes))
    kept = search_record.load_record(run)
    assert len(kept) == 3
    assert ItemList(observed(kept)).fired.keys() == ItemList(observed(outcomes)).fired.keys()


def test_the_summary_stays_short_and_the_page_accounts_for_the_time(tmp_path):
    *outcomes, last = long_search()[1]
    reach = msgspec.structs.replace(last.reach, armed=(("log <never>", "kill"),))
    outcomes += [msgspec.structs.replace(last, reach=reach, verdict=last.verdict.UNKNOWN, reasons=("slow",))] * 20
    store = create_search(tmp_path / "search", SearchSettings(options={}, first_seed=1, real=True, version="1"))
    (store.folder / "trials.jsonl").write_bytes(msgspec.json.Encoder().encode_lines(outcomes))
    space = space_of(system="etcd", expected=["stale read", "lease expired late", "missed at compaction"])
    explorer = SimpleNamespace(totals=totals_of(outcomes), journal_error="")
    lines = [*RealSession(space.plan.experiment, store, explorer, space, None, None, False).summary()]
    assert lines[0].startswith("VALID")
    assert len(lines) <= 7  # the command adds the path of the report
    assert ("log <never>", "", {}, ["kill"]) in item_rows(outcomes)
    page = render_search_page(store)
    assert "log &lt;never&gt;" in page
    *parts, total = (int(row.partition("</td></tr>")[0].rpartition(">")[2]) for row in page.split('class="time"')[1:])
    assert total == round(sum(outcome.wall_s for outcome in outcomes))
    assert sum(parts) == pytest.approx(total, abs=len(parts) / 2)


def test_a_search_in_which_no_fault_took_effect_is_unknown():
    outcomes = [msgspec.structs.replace(outcome, faults={}) for outcome in long_search()[1]]
    assert totals_of(outcomes).inconclusive_reason == "no fault took effect"
    assert totals_of(search(space_of(nemesis="none"), 2)[1]).inconclusive_reason is None


@pytest.mark.heavy
@pytest.mark.usefixtures("in_tmp_path")
@pytest.mark.parametrize(("nodes", "seed"), [(3, 1), (3, 5), (5, 2)])
def test_a_replica_that_fell_behind_becomes_the_leader_of_a_simulated_cluster(nodes, seed):
    timing = replace(estimate_timing([], ()), timeout_s=20)
    scene = Scene(space_of(), timing, [f"n{number + 1}" for number in range(nodes)], Random(seed))
    script = compile_episodes([next(row for row in TABLE if row.family == LAG).episode(scene)], timing.ready, 60)
    Path("schedule.toml").write_text(write_script(script))
    options = f"--cluster sim --nodes {nodes} --workload set --seed 1 --rate 50 --time-limit 60 --name run"
    assert command("run", "--schedule", "schedule.toml", *options.split()) == 0
    folder = RunFolder(Path("results/runs/run"))
    end_ns = max(event.time for event in folder.history().nemesis if event.fault)
    polls = [poll for poll in folder.statuses() if poll.get("role") == "leader" and poll["time"] < end_ns]
    assert [[max(polls, key=lambda poll: poll["term"])["node"]]] == script.faults[0].exact["groups"]
