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
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.nemesis.power import cuts_power
from raftstorm.harness.nemesis.program import sleeps_s
from raftstorm.harness.search.bug_entries import bug_entries
from raftstorm.harness.search.real.reduction import Reducer
from raftstorm.harness.search.real.strategy import RealStrategy, avoided_by
from raftstorm.harness.search.real.summary import avoided_in
from raftstorm.harness.search.search_store import SearchSettings, create_search
from raftstorm.harness.shrink.real.episodes import into_episodes
from raftstorm.harness.shrink.real.recording import Recording
from raftstorm.results.analysis.triggers import classes_in
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.results.bugs.occurrences import occurrences_in
from tests.harness.search.real.fake_cluster import FakeRun
from tests.harness.search.real.test_planner import space_of
from tests.harness.shrink.real.test_search import timeline
from tests.results.bugs.findings import finding_of
from tests.sampling import sizes

pytestmark = [
    pytest.mark.heavy,
    pytest.mark.skipif("power" in LocalBackend.unavailable(), reason="this machine has no faulty disks"),
]


class Planted(NamedTuple):
    symptoms: tuple
    is_triggered: object
    """Takes an episode of a schedule."""
    after: tuple[str, ...]
    chance: float = 1.0


def data(workload, kind, **more):
    return finding_of(f"{workload}: checker", kind, kind, **more)


def crash(site, **more):
    return finding_of("server-exits", "node-failed", site, "nodes-keep-running", site=site, hides_others=True, **more)


def isolates_leader(episode):
    return any(f.variant == "isolate-leader" or (f.exact or {}).get("groups") == [["leader"]] for f in episode.faults)


FAILED_WRITE = Planted(
    (data("set", "failed-add"), data("counter", "counter-too-high")),
    isolates_leader,
    ("failover", "fault", "partition"),
    0.6,
)
OLD_STATE = Planted((data("register", "stale-read"),), lambda e: "then rely" in e.name, ("failover", "fault"), 0.7)
TORN_VOTE = Planted(
    (crash("bad vote", cannot_restart=True),),
    lambda e: e.name.startswith("power off a node when it is about to sync vote"),
    ("fault", "power", "power failure", "restart"),
)
GHOST_LEADER = Planted((data("register", "stale-read", hides_others=True),), isolates_leader, ("failover", "fault"))


class Search(Reducer):
    """Stands in for the workers, and for the reading of a stored run."""

    jobs = 1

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

    def run(self, attempts, tick):
        for attempt in attempts:
            outcome = self.with_failures(FakeRun(attempt, 2, 0).play(), attempt)
            self.now_s += outcome.seconds
            if attempt.path:
                self.reducing_s += outcome.seconds
            else:
                self.scripts[attempt.number] = attempt.script
            yield attempt, outcome

    def _store_as_run(self, attempt, number):
        self.scripts[number] = attempt.schedule.script
        return msgspec.structs.replace(super()._store_as_run(attempt, number), main_phase=None)

    def with_failures(self, outcome, attempt):
        findings = {}
        for bug in self.bugs:
            episodes = [*enumerate(into_episodes(attempt.script).episodes)] if bug.is_triggered else [(None, None)]
            for position, episode in episodes:
                if (episode is None or bug.is_triggered(episode)) and self.rng.random() < bug.chance:
                    for symptom in bug.symptoms:
                        after = bug.after if attempt.script.faults else ("no fault",)
                        fields = {
                            "after": after,
                            "classes": classes_in(after),
                            "episode": position,
                            "group": len(findings) + 1,
                        }
                        findings.setdefault(symptom, msgspec.structs.replace(symptom, **fields))
        expected = tuple(each for each in findings.values() if each.failure.pattern)
        unexpected = tuple(each for each in findings.values() if not each.failure.pattern)
        verdict = Verdict.INVALID if unexpected else Verdict.VALID
        return msgspec.structs.replace(outcome, outcome=Outcome(verdict), failures=unexpected + expected)

    def _read(self, occurrence, template):
        script = self.scripts[template.number]
        if not script.faults:
            return Recording(timeline=timeline(), length_s=30)
        script = into_episodes(script)
        episodes = script.with_episodes(replace(each, took_s=sleeps_s(each.steps) + 1) for each in script.episodes)
        suspect = episodes.episodes[occurrence.listed.episode or 0].faults[0].id
        return Recording(timeline=timeline(), length_s=30, episodes=episodes, related_ids=[suspect], needs_faults=True)


def hiding(outcomes):
    return [any(finding.hides_others for finding in each.failures) for each in outcomes]


def test_three_bugs_are_three_entries_worst_first_each_with_its_schedule(tmp_path):
    search = Search(tmp_path / "search", [TORN_VOTE, FAILED_WRITE, OLD_STATE], minutes=30)
    found = {entry.group.title.replace(" (network or process fault)", ""): entry for entry in search.entries}
    assert [*found][2:] == ["crash (power failure): bad vote"]
    assert {*[*found][:2]} == {"failed add", "stale read"}
    assert found["failed add"].also_as == "also as counter too high"
    assert found["failed add"].patterns == [
        "set: failed add after a failover",
        "counter: counter too high after a failover",
    ]
    assert "then rely on it" in found["stale read"].trigger
    assert search.entries[2].patterns == ["Crash freedom after a power failure containing bad vote"]
    for entry in search.entries:
        assert (len(entry.schedule.episodes), entry.schedule.failed >= 2) == (1, True)
        assert (entry.possibly_same_as, len([*entry.lines(search.store)]) <= 5) == (None, True)
    assert 0 < search.reducing_s <= search.now_s / 3
    assert 0.9 * 1800 < search.now_s < 1830
    # The failovers leave a run usable, and stay.
    assert all("sync vote" in text for text in avoided_in(search.outcomes)) and avoided_in(search.outcomes)  # noqa: PT018


@pytest.mark.parametrize(
    ("after", "variants"), [(("failover", "fault"), set()), (("fault", "kill", "restart"), {"all"})]
)
def test_wrong_data_is_tried_with_a_crash_of_all_nodes_only_if_it_came_after_a_restart(after, variants):
    lost = data("register", "lost-write", after=after)
    [occurrence] = occurrences_in([FinishedRun(seed=1, outcome=Outcome.INVALID, failures=(lost,))])
    reducer = Reducer(space_of(), store=None, runner=None, progress=BatchProgress(), reductions=[])
    assert {*reducer._harsher_crashes(occurrence, Recording(timeline=timeline(), length_s=30)).values()} == variants


def test_what_hides_other_failures_is_avoided_ever_more_widely_and_also_after_resuming(tmp_path):
    first = Search(tmp_path / "search", [GHOST_LEADER], minutes=10)
    assert "partition faults on the leader" in first.outcomes[-1].main_phase.avoided
    resumed = Search(None, [GHOST_LEADER], minutes=20, earlier=first)
    later = resumed.outcomes[len(first.outcomes) :]
    assert 0 < sum(hiding(later)) <= ceil(len(later) / 12)
    assert (len(resumed.entries), resumed.reducing_s) == (1, 0)
    assert any("kill the leader" in each.name for outcome in later for each in outcome.main_phase.episodes)


def test_an_expected_failure_is_avoided_without_being_reduced(tmp_path):
    known = GHOST_LEADER._replace(symptoms=(data("register", "stale-read", hides_others=True, pattern="stale read"),))
    search = Search(tmp_path / "search", [known], minutes=10, expected=["stale read"])
    assert (search.entries, search.reducing_s) == ([], 0)
    assert 0 < sum(hiding(search.outcomes)) < len(search.outcomes) / 3


def test_a_failure_that_needs_no_fault_is_found_to_need_none(tmp_path):
    always = Planted((data("set", "lost"),), None, ("fault", "partition"))
    entry, after_faults = Search(tmp_path / "search", [always], minutes=8).entries
    assert (entry.trigger, entry.expected_flags) == ("no fault", "--expected 'set: lost'  # also covers 2")
    assert (after_faults.schedule, after_faults.possibly_same_as) == (None, 1)


def test_a_failure_that_does_not_recur_stays_listed(tmp_path):
    once = iter([True])
    fluke = Planted((data("set", "lost"),), lambda _: next(once, False), ("failover", "fault"))
    search = Search(tmp_path / "search", [fluke], minutes=10)
    [entry] = search.entries
    assert entry.trigger == "not established"
    assert entry.rate.startswith("seen in 1 of the search's ")
    assert entry.rate.endswith(" attempts found no schedule for it")
    assert search.reducing_s <= 200


@pytest.mark.parametrize("needs_strict", [True, False])
@sizes("minutes", 25, slow=30)
def test_strict_power_is_blamed_only_after_the_default_has_passed(minutes, tmp_path, needs_strict):
    seen = []

    def is_triggered(episode):
        powered = [fault for fault in episode.faults if cuts_power(fault.kind, fault.exact)]
        seen.extend(fault for fault in powered if fault.strict)
        return bool(seen) and any(fault.strict or not needs_strict for fault in powered)

    lost_name = Planted((data("set", "lost"),), is_triggered, ("fault", "power failure"))
    *others, last = Search(tmp_path / "search", [lost_name, TORN_VOTE], minutes=minutes).entries
    strict = [entry.group.title for entry in (*others, last) if "strict POSIX" in entry.trigger]
    assert (strict, last.group.primary.kind == "lost") == (["lost (power failure)"] * needs_strict, needs_strict)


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
    assert [bool(entry.schedule) for entry in entries] == [True, False, False]


def test_a_failure_that_only_an_attempt_has_shown_is_listed(tmp_path):
    repeats = Counter()

    def is_repeated(episode):  # only an attempt plays the same episode so often
        repeats[episode.name] += 1
        return isolates_leader(episode) and repeats[episode.name] == 4

    class Counting(Search):
        def with_failures(self, outcome, attempt):
            repeats.clear()
            return super().with_failures(outcome, attempt)

    worn_out = Planted((crash("worn out"),), is_repeated, ("failover", "fault"))
    search = Counting(tmp_path / "search", [FAILED_WRITE, worn_out], minutes=12)
    [kept] = [each for each in search.outcomes if each.main_phase is None]
    assert "worn out" in [finding.failure.site for finding in kept.unexpected]
    assert len({each.number for each in search.outcomes}) == len(search.outcomes)
    assert any("worn out" in entry.group.title + entry.also_as for entry in search.entries)


def test_a_schedule_that_never_fails_again_is_not_kept(tmp_path):
    twice = iter([True, True])

    class Lucky(Search):
        def with_failures(self, outcome, attempt):
            is_due = attempt.script.faults and (attempt.path or not self.scripts) and next(twice, False)
            return super().with_failures(outcome, attempt) if is_due else outcome

    lost = Planted((data("set", "lost"),), lambda _: True, ("failover", "fault"))
    [entry] = Lucky(tmp_path / "search", [lost], minutes=20).entries
    assert (entry.schedule, entry.attempts > 3) == (None, True)


def test_a_heading_that_was_tried_leaves_time_for_a_new_one_until_the_end(tmp_path):
    search = Search(tmp_path / "search", [FAILED_WRITE._replace(chance=1)], minutes=20)
    again = data("queue", "lost", after=(FAILED_WRITE.after,))
    outcomes = [FinishedRun(number=99, seed=1, outcome=Outcome.INVALID, failures=(again,))]
    allowed = []
    for now_s, spent_s in ((300, 100), (300, 250), (900, 250)):
        search.now_s, search._spent_s = now_s, spent_s
        allowed.append((due := search.due(outcomes, 8)) and due.seconds)
    assert allowed == [150, None, 150]


@sizes("minutes", 20, slow=30)
def test_a_loss_in_a_power_failure_gets_its_own_schedule_beside_one_at_a_failover(minutes, tmp_path):
    at_failover = Planted((data("set", "lost"),), isolates_leader, ("failover", "fault", "partition"))
    in_power_failure = at_failover._replace(
        is_triggered=lambda episode: any(cuts_power(fault.kind, fault.exact) for fault in episode.faults),
        after=TORN_VOTE.after,
    )

    class Both(Search):
        def with_failures(self, outcome, attempt):
            """A run shows only the loss that comes first."""
            episodes, bugs = into_episodes(attempt.script).episodes, (in_power_failure, at_failover)
            self.bugs = [bug for episode in episodes for bug in bugs if bug.is_triggered(episode)][:1]
            return super().with_failures(outcome, attempt)

    entries = Both(tmp_path / "search", [], minutes=minutes).entries
    assert [(entry.patterns, "power" in entry.trigger, entry.also_covers) for entry in entries] == [
        (["set: lost after a failover"], False, []),
        (["set: lost after a power failure"], True, []),
    ]


def test_two_bugs_that_one_episode_sets_off_in_one_workload_keep_their_entries(tmp_path):
    both = (
        data("set", "element-of-failed-add"),
        data("register", "read-of-failed-write"),
        data("register", "lost-write"),
    )
    entries = Search(tmp_path / "search", [FAILED_WRITE._replace(symptoms=both, chance=1)], minutes=10).entries
    assert sorted(len(entry.evidence) for entry in entries) == [1, 2]


@sizes("minutes", 15, slow=30)
def test_two_crashes_after_one_episode_are_reduced_once(minutes, tmp_path):
    twice = TORN_VOTE._replace(symptoms=(crash("short read"), *TORN_VOTE.symptoms))
    search = Search(tmp_path / "search", [twice], minutes=minutes)
    assert (len(search.reductions), [len(entry.evidence) for entry in search.entries]) == (1, [2])


@sizes("minutes", 20, slow=45)
def test_a_failed_restart_with_another_error_is_listed_but_never_substituted(minutes, tmp_path):
    errors = count()

    class Torn(Search):
        def with_failures(self, outcome, attempt):
            error = crash(f"bad byte {'x' * next(errors)}", cannot_restart=True)
            self.bugs = [
                Planted((error,), lambda e: TORN_VOTE.is_triggered(e) and "unsynced" in e.name, TORN_VOTE.after)
            ]
            return super().with_failures(outcome, attempt)

    search = Torn(tmp_path / "search", [], minutes=minutes)
    assert {each.schedule for each in search.reductions} == {None}
    assert len(search.entries) > search.reductions[0].attempts > 0
