"""The bookkeeping of a search that keeps going, on a fake cluster with several bugs whose triggers overlap."""

from collections import Counter
from dataclasses import replace
from itertools import count
from math import ceil
from random import Random
from typing import NamedTuple

import msgspec
import pytest

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.backends.local.backend import LocalBackend
from raftstorm.harness.execution.batch.progress import BatchProgress
from raftstorm.harness.exploring.bug_entries import bug_entries
from raftstorm.harness.exploring.bugs import DELETED_VALUE, occurrences_in
from raftstorm.harness.exploring.real_search.reduction import Reducer
from raftstorm.harness.exploring.real_search.reduction_trials import ReductionTrials
from raftstorm.harness.exploring.real_search.strategy import RealStrategy, avoided_by
from raftstorm.harness.exploring.real_search.summary import avoided_in
from raftstorm.harness.exploring.real_shrink.episodes import split_episodes
from raftstorm.harness.exploring.real_shrink.recording import Recording
from raftstorm.harness.exploring.search_store import SearchSettings, create_search
from raftstorm.harness.exploring.trial import Finding, Outcome
from tests.harness.exploring.real_search.fake_cluster import FakeRun
from tests.harness.exploring.real_search.test_planner import space_of

pytestmark = [
    pytest.mark.heavy,
    pytest.mark.skipif("power" in LocalBackend.unavailable(), reason="this machine has no faulty disks"),
]


class Planted(NamedTuple):
    symptoms: tuple[Finding, ...]
    is_triggered: object
    """Takes an episode of a schedule."""
    after: tuple[str, ...]
    chance: float = 1.0


def data(workload, kind, **more):
    return Finding(f"{workload}: checker", kind, kind, **more)


def crash(site, **more):
    return Finding("server-exits", "node-failed", site, "nodes-keep-running", site=site, spoils=True, **more)


def isolates_leader(episode):
    return any(f.variant == "isolate-leader" or (f.exact or {}).get("groups") == [["leader"]] for f in episode.faults)


FAILED_WRITE = Planted(
    (data("set", "failed-add"), data("counter", "too-high")), isolates_leader, ("failover", "fault", "partition"), 0.6
)
OLD_STATE = Planted((data("register", "stale-read"),), lambda e: "then rely" in e.kind, ("failover", "fault"), 0.7)
TORN_VOTE = Planted(
    (crash("bad vote", cannot_restart=True),),
    lambda e: e.kind.startswith("power off a node when it is about to sync vote"),
    ("fault", "power", "power failure", "restart"),
)
GHOST_LEADER = Planted((data("register", "stale-read", spoils=True),), isolates_leader, ("failover", "fault"))


class Search(Reducer):
    """Stands in for the workers, and for the reading of a stored run."""

    jobs = capacity = 1

    def __init__(self, folder, bugs, *, minutes, earlier=None, **options):
        self.bugs, self.now_s, self.reducing_s, self.rng = bugs, 0.0, 0.0, Random(1)
        self.scripts, self.outcomes = {}, [*earlier.outcomes] if earlier else []
        store = (
            earlier.store if earlier else create_search(folder, SearchSettings(options={}, first_seed=1, version=""))
        )
        progress = BatchProgress(now_s=lambda: self.now_s, budget_s=60 * minutes)
        super().__init__(space_of(**options), store, self, progress, [*store.reductions.read()])
        strategy = RealStrategy(self.space, self.outcomes, progress.time_left_s, self.reductions, self)
        runs = zip(count(len(self.outcomes)), count(100 + len(self.outcomes)))
        self.outcomes += [outcome for _, outcome in strategy.run(self, runs, progress.should_stop, lambda: None)]
        self.entries = bug_entries(store, self.outcomes)

    def run(self, trials, tick):
        for trial in trials:
            outcome = self.with_failures(FakeRun(trial, 2, 0).play(), trial)
            self.now_s += outcome.wall_s
            if trial.path:
                self.reducing_s += outcome.wall_s
            else:
                self.scripts[trial.number] = trial.script
            yield trial, outcome

    def cancel(self, number):
        pass

    def _adopt(self, trial, outcome, number):
        self.scripts[number] = trial.script
        return super()._adopt(trial, msgspec.structs.replace(outcome, reach=None), number)

    def with_failures(self, outcome, trial):
        findings = {}
        for bug in self.bugs:
            episodes = [*enumerate(split_episodes(trial.script))] if bug.is_triggered else [(None, None)]
            for position, episode in episodes:
                if (episode is None or bug.is_triggered(episode)) and self.rng.random() < bug.chance:
                    for symptom in bug.symptoms:
                        fields = {"after": (bug.after,), "episode": position, "group": len(findings) + 1}
                        findings.setdefault(symptom, msgspec.structs.replace(symptom, **fields))
        expected = tuple(each for each in findings.values() if each.expected)
        unexpected = tuple(each for each in findings.values() if not each.expected)
        verdict = Verdict.INVALID if unexpected else Verdict.VALID
        return msgspec.structs.replace(outcome, verdict=verdict, findings=unexpected, expected=expected)

    def _read(self, occurrence, template):
        episodes = [each._replace(took_s=each.length_s + 1) for each in split_episodes(self.scripts[template.number])]
        suspect = episodes[occurrence.finding.episode or 0].faults[0].note
        return Recording(faults=(), length_s=30, episodes=episodes, related=[suspect])


def spoiled(outcomes):
    return [any(finding.spoils for finding in (*each.findings, *each.expected)) for each in outcomes]


def test_three_bugs_are_three_entries_worst_first_each_with_its_schedule(tmp_path):
    search = Search(tmp_path / "search", [TORN_VOTE, FAILED_WRITE, OLD_STATE], minutes=30)
    found = {entry.group.title: entry for entry in search.entries}
    assert [*found][2:] == ["cannot restart: bad vote"]
    assert {*found} == {"failed add", "stale read", "cannot restart: bad vote"}
    assert found["failed add"].other_titles == ["too high"]
    assert found["failed add"].bug.patterns == [
        "set: failed add after a failover",
        "counter: too high after a failover",
    ]
    assert "then rely on it" in found["stale read"].trigger
    assert search.entries[2].bug.patterns == ["Crash freedom after a power failure containing bad vote"]
    for entry in search.entries:
        assert (len(entry.bug.schedule.episodes), entry.bug.schedule.failed >= 2) == (1, True)
        assert (entry.possibly_same_as, len([*entry.lines()]) <= 5) == (None, True)
    assert 0 < search.reducing_s <= search.now_s / 3
    assert 0.9 * 1800 < search.now_s < 1830
    # The failovers leave a run usable, and stay.
    assert all("sync vote" in text for text in avoided_in(search.outcomes)) and avoided_in(search.outcomes)  # noqa: PT018


@pytest.mark.parametrize(("after", "variants"), [(("failover", "fault"), set()), (("fault", "restart"), {"all"})])
def test_wrong_data_is_tried_with_a_crash_of_all_nodes_only_if_it_came_after_a_restart(after, variants):
    lost = data("register", "lost-write", after=(after,))
    [occurrence] = occurrences_in([Outcome(seed=1, verdict=Verdict.INVALID, findings=(lost,))])
    reducer = Reducer(space_of(), store=None, trials=None, progress=BatchProgress(), reductions=[])
    assert {*reducer._harsher_crashes(occurrence, Recording(faults=(), length_s=30)).values()} == variants


def test_what_spoils_runs_is_avoided_ever_more_widely_and_also_after_resuming(tmp_path):
    first = Search(tmp_path / "search", [GHOST_LEADER], minutes=10)
    assert "partition faults on the leader" in first.outcomes[-1].reach.avoided
    resumed = Search(None, [GHOST_LEADER], minutes=20, earlier=first)
    later = resumed.outcomes[len(first.outcomes) :]
    assert 0 < sum(spoiled(later)) <= ceil(len(later) / 12)
    assert (len(resumed.entries), resumed.reducing_s) == (1, 0)
    assert any("kill the leader" in each.name for outcome in later for each in outcome.reach.episodes)


def test_an_expected_failure_is_avoided_without_being_reduced(tmp_path):
    known = GHOST_LEADER._replace(symptoms=(data("register", "stale-read", spoils=True, expected="stale read"),))
    search = Search(tmp_path / "search", [known], minutes=10, expected=["stale read"])
    assert (search.entries, search.reducing_s) == ([], 0)
    assert 0 < sum(spoiled(search.outcomes)) < len(search.outcomes) / 3


def test_a_failure_that_needs_no_fault_is_found_to_need_none(tmp_path):
    always = Planted((data("set", "lost"),), None, ("fault", "partition"))
    [entry] = Search(tmp_path / "search", [always], minutes=8).entries
    assert (entry.trigger, entry.bug.patterns) == ("no fault", ["set: lost"])


def test_a_failure_that_does_not_recur_stays_listed(tmp_path):
    once = iter([True])
    fluke = Planted((data("set", "lost"),), lambda _: next(once, False), ("failover", "fault"))
    search = Search(tmp_path / "search", [fluke], minutes=10)
    [entry] = search.entries
    assert entry.trigger == "not established; seen after a failover"
    assert entry.rate.startswith("seen once in the search's ")
    assert entry.rate.endswith(" trials found no schedule for it")
    assert search.reducing_s <= 200


@pytest.mark.parametrize("needs_strict", [True, False])
def test_strict_power_is_blamed_only_after_the_default_has_passed(tmp_path, needs_strict):
    seen = []

    def is_triggered(episode):
        powered = [fault for fault in episode.faults if fault.cuts_power]
        seen.extend(fault for fault in powered if fault.strict)
        return bool(seen) and any(fault.strict or not needs_strict for fault in powered)

    lost_name = Planted((data("set", "lost"),), is_triggered, ("fault", "power failure"))
    *others, last = Search(tmp_path / "search", [lost_name, TORN_VOTE], minutes=30).entries
    strict = [entry.group.title for entry in (*others, last) if "strict POSIX" in entry.trigger]
    assert (strict, last.group.title == "lost") == (["lost"] * needs_strict, needs_strict)


def test_a_session_without_a_time_limit_reduces_only_with_time_that_it_has_earned(tmp_path):
    search = Search(tmp_path / "search", [], minutes=1)
    search.progress = replace(search.progress, budget_s=float("inf"))
    failed = Search(tmp_path / "failed", [GHOST_LEADER], minutes=0.1).outcomes
    assert search.due(failed, 8) is None
    search.now_s = 300
    assert search.due(failed, 8).occurrence.group.title == "stale read"


def test_the_episode_of_a_reduced_schedule_is_avoided_even_after_a_single_failure(tmp_path):
    search = Search(tmp_path / "search", [TORN_VOTE], minutes=10)
    [reduction] = search.reductions
    [avoided] = avoided_by([], search.reductions, search.space)
    assert avoided.startswith("power when a node is about to sync vote")
    assert "power failure" in reduction.schedule.circumstances


def test_failures_that_do_not_recur_leave_time_for_the_other_bugs(tmp_path):
    def fluke(workload):
        once = iter([True])
        return Planted((data(workload, "lost"),), lambda _: next(once, False), ("failover", "fault"))

    panic = Planted((crash("panic"),), isolates_leader, ("failover", "fault"))
    entries = Search(tmp_path / "search", [fluke("set"), fluke("queue"), panic], minutes=10).entries
    assert [bool(entry.bug.schedule) for entry in entries] == [False, False, True]


def test_the_first_runs_come_before_any_reduction_unless_time_is_short(tmp_path):
    search = Search(tmp_path / "search", [FAILED_WRITE._replace(chance=1)], minutes=10)
    assert search.reductions[0].trials
    search.now_s = 0
    assert [search.can_wait(search.outcomes[:count]) for count in (1, 3)] == [True, False]
    search.now_s = 590
    assert not search.can_wait(search.outcomes[:1])


def test_a_failure_that_only_a_trial_has_shown_is_listed(tmp_path):
    repeats = Counter()

    def is_repeated(episode):  # only a trial plays the same episode so often
        repeats[episode.kind] += 1
        return isolates_leader(episode) and repeats[episode.kind] == 4

    class Counting(Search):
        def with_failures(self, outcome, trial):
            repeats.clear()
            return super().with_failures(outcome, trial)

    worn_out = Planted((crash("worn out"),), is_repeated, ("failover", "fault"))
    search = Counting(tmp_path / "search", [FAILED_WRITE, worn_out], minutes=12)
    [kept] = [each for each in search.outcomes if each.reach is None]
    assert "worn out" in [finding.site for finding in kept.findings]
    assert len({each.number for each in search.outcomes}) == len(search.outcomes)
    assert any("crash: worn out" in (entry.group.title, *entry.other_titles) for entry in search.entries)


def test_a_schedule_that_never_fails_again_is_not_kept(tmp_path):
    twice = iter([True, True])

    class Lucky(Search):
        def with_failures(self, outcome, trial):
            is_due = trial.script.faults and (trial.path or not self.scripts) and next(twice, False)
            return super().with_failures(outcome, trial) if is_due else outcome

    lost = Planted((data("set", "lost"),), lambda _: True, ("failover", "fault"))
    [entry] = Lucky(tmp_path / "search", [lost], minutes=20).entries
    assert (entry.bug.schedule, entry.bug.reductions[0].trials > 3) == (None, True)


def test_a_failure_that_a_schedule_may_explain_leaves_time_for_a_new_bug_until_the_end(tmp_path):
    search = Search(tmp_path / "search", [FAILED_WRITE._replace(chance=1)], minutes=20)
    first, stale = search.outcomes[0], data("register", "stale-read", after=(("fault",),), group=9)
    outcomes = [msgspec.structs.replace(first, findings=(*first.findings, stale))]
    allowed = []
    for now_s, spent_s in ((300, 100), (300, 250), (900, 250)):
        search.now_s, search._spent_s = now_s, spent_s
        due = search.due(outcomes, 8)
        allowed.append(due and (due.occurrence.group.title, due.seconds))
    assert allowed == [("stale read", 200), None, ("stale read", 150)]


@pytest.mark.parametrize(("after", "only_absence"), [("partition", True), ("clock", False), ("failover", False)])
def test_a_schedule_records_whether_it_only_takes_a_node_away(tmp_path, after, only_absence):
    [reduction] = Search(tmp_path / "search", [GHOST_LEADER._replace(after=("fault", after))], minutes=8).reductions
    assert reduction.schedule.needs_only_absence is only_absence


def test_a_guess_with_more_episodes_is_cancelled_once_a_simpler_one_has_failed(tmp_path):
    cancelled = []

    class Parallel(Search):
        jobs = capacity = 4

        def cancel(self, number):
            cancelled.append(number)

    search = Parallel(tmp_path / "search", [FAILED_WRITE._replace(chance=1)], minutes=10)
    [reduction] = search.reductions
    assert cancelled
    assert (len(reduction.schedule.episodes), reduction.schedule.failed) == (1, reduction.schedule.runs)


def test_failed_restarts_after_the_same_strike_are_one_bug_whatever_their_errors(tmp_path):
    errors = count()

    class Torn(Search):
        def with_failures(self, outcome, trial):
            error = crash(f"bad byte {'x' * next(errors)}", cannot_restart=True)
            self.bugs = [
                Planted((error,), lambda e: TORN_VOTE.is_triggered(e) and "unsynced" in e.kind, TORN_VOTE.after)
            ]
            return super().with_failures(outcome, trial)

    search = Torn(tmp_path / "search", [], minutes=45)
    [entry] = search.entries
    assert entry.bug.schedule.failed == entry.bug.schedule.runs >= 2
    assert sum(bool(each.reach) for each in entry.bug.outcomes) > 1


def test_the_trial_without_faults_is_not_repeated_for_each_bug(tmp_path):
    controls = []

    class Counting(Search):
        def with_failures(self, outcome, trial):
            controls.extend([trial] if trial.path and not trial.script.faults else [])
            return super().with_failures(outcome, trial)

    bugs = [FAILED_WRITE, OLD_STATE, TORN_VOTE]
    search = Counting(tmp_path / "search", bugs, minutes=30, workload=["set"], param=["threshold=2"])
    assert (len(search.reductions) >= 3, len(controls)) == (True, 1)


def test_a_deleted_value_is_tried_with_a_lagging_replica_whatever_episode_was_suspected(tmp_path):
    class DeletedValue(Search):
        def with_failures(self, outcome, trial):
            lags = all("rely on it" in each.kind for each in split_episodes(trial.script)) and trial.script.faults
            if not (lags if trial.path else trial.number == 2):
                return outcome
            shared = {"after": (("failover", "fault"),), "episode": 0, "group": 1}
            findings = tuple(data("register", kind, **shared) for kind in ("stale-read", DELETED_VALUE))
            return msgspec.structs.replace(outcome, verdict=Verdict.INVALID, findings=findings)

    search = DeletedValue(tmp_path / "search", [], minutes=15)
    assert "rely on it" not in split_episodes(search.scripts[2])[0].kind
    [entry] = search.entries
    assert (entry.bug.schedule.episodes, entry.bug.schedule.failed) == (("isolate a replica and then rely on it",), 2)


@pytest.mark.parametrize(("kind", "counts"), [("not-linearizable", True), ("counter-too-high", False)])
def test_an_unclassified_violation_reproduces_wrong_data_of_any_workload(kind, counts):
    source, trial = (
        Outcome(seed=1, verdict=Verdict.INVALID, findings=(finding,))
        for finding in (data("set", "lost-element"), data("counter", kind))
    )
    trials = ReductionTrials(None, None, None, next(occurrences_in([source])), known=())
    assert bool(trials.reproductions(trial)) is counts
