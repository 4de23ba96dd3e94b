"""The time that a reduction gets, what it tells the shrinker, and what it keeps. The shrinker is a mock."""

from itertools import count
from math import inf
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from raftstorm.checkers.raft.scenario_log import Ending, Play
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.nemesis.power import TORN_ON_ONE
from raftstorm.harness.search.real import reduction
from raftstorm.harness.search.real.reduction import Reducer
from raftstorm.harness.search.real.reduction_queue import waiting_for_measurement
from raftstorm.harness.search.search_store import SearchSettings, create_search
from raftstorm.harness.shrink.real import search
from raftstorm.harness.shrink.real.attempt import Attempt, Target
from raftstorm.harness.shrink.real.recording import Recording
from raftstorm.harness.shrink.real.search import Rate
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.analysis.likeness import (
    Repeats,
    is_same,
)
from raftstorm.results.analysis.triggers import classes_in
from raftstorm.results.bugs.bug_list import Reduction
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.bugs.occurrences import occurrences_in
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.storage.store import RunFolder
from tests.harness.search.real.contexts import cluster
from tests.harness.shrink.real.test_search import timeline
from tests.results.bugs.findings import finding_of

OVERHEAD_S = 8
"""With this, a round takes 20 s."""
KILL, POWER = ("fault", "kill", "restart"), ("fault", "power", "power failure", "restart")


def lost(workload="set", after=KILL):
    return finding_of(f"{workload}: checker", "lost", "7 is gone", after=after)


def crash(after, **fields):
    return finding_of("server-exits", "node-failed", "panic", "nodes-keep-running", after=after, **fields)


def runs_with(*findings):
    return [
        FinishedRun(number=number, seed=1, outcome=Outcome.INVALID, failures=(finding,))
        for number, finding in enumerate(findings)
    ]


TRIED = Reduction(source=99, failure=lost().failure, attempts=1, trigger="network or process fault")


@pytest.mark.parametrize(
    ("budget_s", "now_s", "workloads", "earlier", "seconds"),
    [
        pytest.param(1800, 0, "", [], None, id="no failure"),
        pytest.param(90, 0, "set", [], None, id="a third is less than two rounds"),
        pytest.param(1800, 0, "set", [], 300, id="half of the third is reserved"),
        pytest.param(1800, 1100, "set", [], 600, id="nothing is reserved near the end"),
        pytest.param(1800, 0, "set queue lock bank", [], 300, id="the symptoms of one heading get one portion"),
        pytest.param(450, 0, "set", [], 100, id="a new heading takes from the reserve"),
        pytest.param(450, 0, "set", [TRIED], None, id="an old heading waits"),
        pytest.param(inf, 100, "set", [], None, id="too early without a limit"),
        pytest.param(inf, 300, "set", [], 150, id="a third of the time until the reduction ends"),
    ],
)
def test_the_time_limit_of_a_reduction(budget_s, now_s, workloads, earlier, seconds):
    reducer = Reducer(None, None, None, BatchProgress(now_s=lambda: now_s, budget_s=budget_s), earlier)
    due = reducer.due(runs_with(*map(lost, workloads.split())), OVERHEAD_S)
    assert (due and round(due.seconds)) == seconds


def test_at_most_three_headings_share_the_time():
    reducer = Reducer(None, None, None, BatchProgress(now_s=lambda: 0, budget_s=1800), [])
    assert reducer.due(runs_with(lost(), lost(after=POWER), crash(KILL), crash(POWER)), OVERHEAD_S).seconds == 200


@pytest.fixture
def shrinker(monkeypatch):
    """The mock of the shrinker's class. By default it finds no schedule."""
    mock = Mock(return_value=SimpleNamespace(shrink=lambda: None, attempts=[], target=None))
    monkeypatch.setattr(reduction, "RealShrinker", mock)
    monkeypatch.setattr(reduction, "plan_task", lambda attempt: None)
    monkeypatch.setattr(reduction, "read_recording", lambda *_: Recording(timeline=timeline(), length_s=30))
    monkeypatch.setattr(RunFolder, "verdict", lambda folder: {})
    return mock


@pytest.fixture
def reducer(tmp_path, shrinker):
    store = create_search(tmp_path / "search", SearchSettings(options={}, first_seed=1, version=""))
    kinds = {"kill": SimpleNamespace(variants=["all"]), "power": SimpleNamespace(variants=["all", TORN_ON_ONE])}
    return Reducer(cluster(kinds=kinds).space, store, None, BatchProgress(now_s=lambda: 0, budget_s=1800), [])


def reduce(reducer, finding):
    runs = runs_with(finding)
    return [outcome for _, outcome in reducer.reduce(reducer.due(runs, OVERHEAD_S), runs, OVERHEAD_S, count(10))]


@pytest.mark.parametrize(
    ("finding", "harsher_crashes", "attempt_s"),
    [
        (lost(), {"kill": "all"}, 18),
        (lost("queue", ("fault", "kill")), {}, 18),
        (lost(after=("no fault",)), {}, 18),
        (crash(POWER), {}, 12),
        (crash((*POWER, "kill"), cannot_restart=True), {"power": TORN_ON_ONE}, 12),
    ],
)
def test_what_the_shrinker_may_try(reducer, shrinker, finding, harsher_crashes, attempt_s):
    reducer.reductions.append(TRIED)
    reduce(reducer, finding)
    recording = Recording(timeline=timeline(), length_s=30, settings=[], harsher_crashes=harsher_crashes)
    assert (shrinker.call_args.args[3], shrinker.call_args.kwargs["attempt_s"]) == (recording, attempt_s)


def test_no_torn_write_is_tried_if_the_run_struck_at_a_crash_point(reducer, shrinker, monkeypatch):
    recording = Recording(timeline=timeline(), pinned={"f1": {"steps": [{"on": "disk"}]}}, length_s=30)
    monkeypatch.setattr(reduction, "read_recording", lambda *_: recording)
    reduce(reducer, crash(POWER, cannot_restart=True))
    assert shrinker.call_args.args[3].harsher_crashes == {}


def test_a_reduction_leaves_less_time_for_the_next(reducer, shrinker):
    shrinker.return_value.shrink = lambda: setattr(reducer.progress, "now_s", lambda: 200)
    reduce(reducer, lost())
    assert reducer.due(runs_with(lost("queue")), OVERHEAD_S).seconds == (600 - 200) / 2


@pytest.mark.parametrize(
    ("rate", "is_interrupted", "journal", "kept"),
    [
        (Rate(1, 2), False, ["reduced/1/trial-2"], ["trial-2"]),
        (Rate(0, 1), True, ["reduced/1/trial-2"], ["trial-2"]),
        (Rate(0, 2), False, [""], []),
        (Rate(0, 2), True, [], []),
    ],
)
def test_a_schedule_and_its_run_are_kept_unless_it_never_failed_again(
    reducer, shrinker, monkeypatch, rate, is_interrupted, journal, kept
):
    folder = reducer.store.folder / "reduced/1"
    (folder / "trial-1").mkdir(parents=True)  # left by a killed search

    def shrink():
        for name in ("trial-1", "trial-2"):
            (folder / name).mkdir(parents=True)
        return search.Shrunk(None, rate, SimpleNamespace(path=folder / "trial-2"), [], False)

    schedule = ShortSchedule(
        failure=lost().failure,
        observation=ObservedFailure(lost().failure),
        text="",
        options={},
        size="",
        failed=rate.failed,
        runs=rate.runs,
    )
    reproducers = []
    monkeypatch.setattr(reduction, "short_schedule_of", lambda *_: schedule)
    monkeypatch.setattr(search, "keep_as_test", lambda run, *_, **__: reproducers.append(run.path.name))
    shrinker.return_value.shrink = shrink
    reducer.progress.interrupted = lambda: is_interrupted
    reduce(reducer, lost())
    assert (
        [each.run for each in reducer.store.reductions.read()] == [each.run for each in reducer.reductions] == journal
    )
    assert [path.name for path in folder.iterdir()] == reproducers == kept


def test_the_first_attempt_with_a_new_symptom_or_a_new_known_class_becomes_a_run(
    reducer, shrinker, tmp_path, monkeypatch
):
    unknown_class = (*POWER, "kill")
    new_class, new_symptom = lost(after=POWER), lost("queue", unknown_class)
    shown = runs_with(lost(), lost(after=unknown_class), new_class, new_class, new_symptom, new_symptom)
    attempt = RunFolder(tmp_path / "trial")
    attempt.path.mkdir()
    attempt.save_run({"name": "trial"})
    shrinker.return_value.attempts = [Attempt(each.number, None, attempt.path, each, []) for each in shown]
    checked, lines = [], []
    monkeypatch.setattr(
        "raftstorm.harness.shrink.real.attempt.check_run", lambda folder: checked.append(folder.run()["name"])
    )
    reducer.progress.echo = lines.append
    runs = reduce(reducer, lost())
    assert [(run.number, *run.unexpected) for run in runs] == [(10, new_class), (11, new_symptom)]
    assert checked == [reducer.store.run_path(run).name for run in runs]
    assert lines == [
        "reducing lost of run 0, for up to 300 s",
        "  no shorter schedule was found",
        "attempt 2 has shown another failure, and is kept as run 10",
        "attempt 4 has shown another failure, and is kept as run 11",
    ]


@pytest.mark.parametrize(("failed", "again"), [(1, True), (5, False)])
def test_another_scenario_is_measured_only_while_the_failure_has_no_reliable_one(reducer, failed, again):
    def run(number, name):
        plays = (Play(name, Ending.VIOLATED),)
        return FinishedRun(number=number, seed=1, outcome=Outcome.INVALID, failures=(lost(),), scenarios=plays)

    size = {"text": "", "options": {}, "size": "", "failed": failed, "runs": 6}
    observation = ObservedFailure(lost().failure, classes=classes_in(KILL))
    schedule = ShortSchedule(
        failure=lost().failure, observation=observation, circumstances=KILL, scenarios=("first",), **size
    )
    reducer.reductions.append(Reduction(source=0, failure=lost().failure, schedule=schedule))
    runs = [run(0, "first"), run(1, "first"), run(2, "second")]
    assert [each.outcome.number for each, _ in waiting_for_measurement(runs, reducer.reductions)] == [2] * again
    attempt = Attempt(1, None, None, runs[2], [])
    assert [*reducer._with_new_failures([attempt, attempt], runs[:1])] == [attempt] * again


@pytest.mark.parametrize(
    ("budget_s", "goes_on", "seconds"), [(600, True, 200), (600, False, 600), (150, True, 90), (inf, True, 600)]
)
def test_measuring_a_scenario_leaves_time_for_a_search_that_goes_on(budget_s, goes_on, seconds):
    plays = (Play("first", Ending.VIOLATED, begin=0, end=10**10),)
    run = FinishedRun(number=0, seed=1, outcome=Outcome.INVALID, failures=(lost(),), scenarios=plays)
    reducer = Reducer(None, None, None, BatchProgress(now_s=lambda: 0, budget_s=budget_s), [], not goes_on)
    assert round(reducer.due([run], OVERHEAD_S).seconds) == seconds


@pytest.mark.parametrize("jobs", [1, 2])
def test_bugs_take_turns_and_a_scenario_that_passes_its_first_attempts_waits_for_the_others(jobs):
    shown = {"by chance": lost(), "also by chance": lost(), "another bug": lost("queue")}
    runs = [
        FinishedRun(
            number=at, seed=1, outcome=Outcome.INVALID, failures=(found,), scenarios=(Play(name, Ending.VIOLATED),)
        )
        for at, (name, found) in enumerate(shown.items())
    ]
    reducer, attempts = Reducer(None, None, None, BatchProgress(now_s=lambda: 0, budget_s=600), []), []
    while due := reducer.due(runs, OVERHEAD_S):
        attempts.append((source := due.occurrence.outcome.number, due.is_patient))
        made = 4 if due.is_patient else jobs
        reducer.reductions.append(Reduction(source=source, failure=due.occurrence.failure, attempts=made))
    assert attempts == [(0, False), (2, False), (1, False), (2, True), (0, True), (1, True)]


@pytest.mark.parametrize(
    ("target", "shown", "is_scenario", "counts"),
    [
        ("register not-linearizable", "register stale-read", True, True),
        ("register stale-read", "register not-linearizable", True, True),
        ("register not-linearizable", "register stale-read", False, False),
        ("register not-linearizable", "set lost", True, False),
        ("register stale-read", "register read-of-failed-write", True, False),
    ],
)
def test_in_a_scenario_a_vague_anomaly_and_a_clear_one_are_the_same_failure(target, shown, is_scenario, counts):
    findings = (finding_of(f"{workload}: checker", kind, "") for workload, kind in map(str.split, (target, shown)))
    source, attempt = runs_with(*findings)
    [occurrence] = occurrences_in([source])
    same = Target(occurrence.observation, is_scenario).reproductions(attempt)
    assert bool(same) is counts
    expected = (replace(each.observation, failure=replace(each.failure, pattern="known")) for each in same)
    assert not any(is_same(occurrence.observation, seen, Repeats.SCENARIO) for seen in expected)
