"""How the verdict of one run becomes the outcome that a search keeps. The test stands in for the cluster."""

import tomllib

import msgspec
import pytest

from raftstorm.checkers.coverage.fault_coverage import FaultCoverage
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.batch.cluster_task import ClusterTask, execute_task
from raftstorm.harness.run.progress import Progress, quiet_display
from raftstorm.harness.run.record import RunRecord
from raftstorm.harness.schedules import from_timetable
from raftstorm.harness.search.real import search_task
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.same_failure import SETTINGS_LIMIT, failures_in
from raftstorm.results.bugs.main_phase import Cell, MainPhase
from raftstorm.results.storage import masking
from raftstorm.results.storage.stored_verdict import decode_verdict
from tests.harness.search.real.test_strategy import space_of
from tests.spans import span

SCRIPT = from_timetable(
    tuple(span(at_s, at_s + 1, "kill", episode=name) for at_s, name in enumerate(("", "a", "", "b")))
)
FEW_WRITES = {
    "checker": "set: stats",
    "verdict": "unknown",
    "reason": "few",
    "details": {"by_f": {}, "minimum": {"add": 5}},
}
NO_KILL = {
    "checker": FaultCoverage.name,
    "verdict": "unknown",
    "reason": "no kill",
    "details": {"faults": [{"kind": "kill", "effective": 0}]},
}
UNDECIDED = {"checker": "set: linearizability", "verdict": "unknown", "reason": "out of time"}


def lost(expected="", **details):
    return {"checker": "set: set-full", "kind": "lost", "text": "7 is gone", "expected": expected, "details": details}


def verdict_of(*anomalies, checkers=(), asked=1, **more):
    verdict = "invalid" if anomalies else "unknown" if checkers else "valid"
    faults = [{"kind": "kill", "asked": asked, "effective": 0}, {"kind": "pause", "asked": 2, "effective": 2}]
    return {"verdict": verdict, "checkers": [*checkers], "anomalies": [*anomalies], "faults": faults, **more}


@pytest.fixture
def execute(tmp_path, monkeypatch):
    """Returns the result of a run that ends with a verdict, and whether its directory was kept."""
    monkeypatch.setattr(search_task, "measure", lambda *_: MainPhase(seconds=9))
    space = space_of()
    experiment = msgspec.structs.replace(space.plan.experiment, results=str(tmp_path), name="run", seed=1)

    def execute(verdict, *, interrupted=False, is_late=False, services=(), **fields):
        def run(plan, folder, display):
            display.progress.is_out_of_time = is_late
            folder.save_run({"options": {"services": services}})
            if verdict is None:
                raise KeyboardInterrupt
            return RunRecord(verdict, interrupted)

        monkeypatch.setattr("raftstorm.harness.run.execute.execute_run", run)
        kind = ClusterTask if "path" in fields else search_task.SearchTask
        task = kind(experiment, space.options, 1, {"param": []}, SCRIPT, **fields)
        result = execute_task(task, quiet_display(Progress()))
        return result.outcome, (tmp_path / "run").exists()

    return execute


@pytest.mark.parametrize(
    ("verdict", "outcome", "shortfalls", "is_kept"),
    [
        (verdict_of(), Verdict.VALID, {}, False),
        (verdict_of(lost()), Verdict.INVALID, {}, True),
        (verdict_of(lost(), checkers=[FEW_WRITES]), Verdict.INVALID, {}, True),
        (verdict_of(lost("lost")), Verdict.VALID, {}, True),
        (verdict_of(checkers=[UNDECIDED]), Verdict.UNKNOWN, {}, True),
        (verdict_of(checkers=[FEW_WRITES]), Verdict.UNKNOWN, {"set add": 5}, False),
        (verdict_of(checkers=[NO_KILL]), Verdict.UNKNOWN, {"kill": 1}, False),
        (verdict_of(checkers=[NO_KILL], asked=0), Verdict.VALID, {}, False),
        (verdict_of(checkers=[NO_KILL, FEW_WRITES], asked=0), Verdict.UNKNOWN, {"set add": 5}, False),
    ],
)
def test_only_a_run_that_needs_a_closer_look_is_kept(execute, verdict, outcome, shortfalls, is_kept):
    found, was_kept = execute(verdict)
    assert (found.verdict, found.shortfalls, was_kept) == (outcome, shortfalls, is_kept)
    assert (len(found.failures), found.faults) == (len(verdict["anomalies"]), {"pause": 2})


@pytest.mark.parametrize(
    ("verdict", "is_late", "counts", "is_kept"),
    [
        (None, True, False, False),
        (verdict_of(), False, True, False),
        (verdict_of(lost()), False, True, True),
        (verdict_of(checkers=[UNDECIDED]), False, False, False),
        (verdict_of(checkers=[UNDECIDED]), True, True, True),
    ],
)
def test_a_stopped_run_counts_if_it_has_a_verdict_or_overran_the_time_limit(execute, verdict, is_late, counts, is_kept):
    outcome, was_kept = execute(verdict, interrupted=True, is_late=is_late)
    assert (outcome is not None, was_kept) == (counts, is_kept)


@pytest.mark.parametrize(("stalled_s", "verdict"), [(5, Verdict.VALID), (9, Verdict.UNKNOWN)])
def test_a_run_that_latency_kept_from_serving_is_inconclusive(execute, monkeypatch, stalled_s, verdict):
    monkeypatch.setattr(search_task, "measure", lambda *_: MainPhase(seconds=10, stalled_s=stalled_s))
    assert execute(verdict_of(), has_latency=True)[0].verdict is verdict


def test_an_outcome_has_no_secret_that_only_the_worker_knows(execute, monkeypatch):
    secrets = masking.Secrets()
    secrets.add_variables({"DB_PASSWORD": "opensesame77"})
    monkeypatch.setattr(masking, "known_secrets", lambda: secrets)
    outcome, _ = execute(verdict_of(checkers=[UNDECIDED | {"reason": "opensesame77"}]))
    assert "[masked DB_PASSWORD]" in outcome.reasons[0]


def test_a_run_that_mostly_served_no_write_without_a_fault_is_inconclusive(execute, monkeypatch):
    monkeypatch.setattr(search_task, "measure", lambda *_: MainPhase(seconds=40, fault_free_outage=(27.5, 30)))
    outcome, _ = execute(verdict_of(checkers=[FEW_WRITES]))
    assert (outcome.verdict, outcome.shortfalls) == (Verdict.UNKNOWN, {})
    assert outcome.reasons[0] == "no write succeeded for 27.5 s of the 30 s without a fault"


def test_faults_that_were_cut_off_do_not_bury_the_reason_for_an_unknown_run(execute):
    outcome, _ = execute(verdict_of(checkers=[NO_KILL, UNDECIDED], asked=0))
    assert outcome.reasons == ("set: linearizability: out of time",)


def test_nothing_names_a_leader_that_was_only_assumed(execute, tmp_path):
    assumed, true = Cell("db", "kill", "a", target="the leader"), Cell("db", "kill", "kill one node", target="one node")
    outcome, _ = execute(verdict_of(lost()), cells=(assumed,), leaderless_cells=(true,))
    assert outcome.main_phase.cells == (true,)
    faults = tomllib.loads((tmp_path / "run/schedule.toml").read_text())["fault"]
    assert [fault.get("episode") for fault in faults] == [None, "kill one node", None, "b"]


def test_an_outcome_has_the_plan_and_the_corrected_services_and_a_reduction_measures_nothing(execute, tmp_path):
    (tmp_path / "run/left-by-a-killed-attempt").mkdir(parents=True)
    outcome, _ = execute(verdict_of(), services=["db1"], families=["crash"], background="idle", avoided=("kills",))
    assert outcome.main_phase == MainPhase(seconds=9, families=("crash",), background="idle", avoided=("kills",))
    assert outcome.choices == {"param": [], "services": ["db1"]}
    outcome, _ = execute(verdict_of(), path=tmp_path / "run")
    assert (outcome.main_phase, outcome.choices) == (None, {"param": []})


@pytest.mark.parametrize(
    ("suspects", "episode"), [(["f1"], None), (["f2"], 0), (["f3.2"], 0), (["f4-1"], 1), (["f4", None, "f3"], 0)]
)
def test_a_finding_points_to_the_first_suspect_episode(execute, suspects, episode):
    stale = lost(after=["restart"], suspect="f2") | {"checker": "lock: fencing", "kind": "stale"}
    outcome, _ = execute(verdict_of(*(lost(after=["fault", "kill"], suspect=each) for each in suspects), stale))
    [observed] = [each for each in outcome.unexpected if each.failure.kind == "lost"]
    assert (observed.episode, observed.after) == (episode, ("fault", "kill"))


@pytest.mark.parametrize(
    ("candidates", "has_others"), [(["f2", "f3.2"], False), (["f2", "f4"], True), (["f2", ""], True)]
)
def test_a_finding_says_whether_faults_outside_its_episode_are_suspect(execute, candidates, has_others):
    outcome, _ = execute(verdict_of(lost(suspect="f2", **{triggers.CANDIDATES: candidates})))
    assert [each.has_one_suspect for each in outcome.unexpected] == [not has_others]


def test_one_symptom_has_a_suspect_for_each_of_its_circumstances(execute):
    outcome, _ = execute(verdict_of(lost(after=["kill"], suspect="f2"), lost(after=["power"], suspect="f4")))
    assert [(each.after, each.episode) for each in outcome.unexpected] == [(("kill",), 0), (("power",), 1)]


def cause(position, count):
    return {"rule": "", "text": "", "anomalies": [position], "claims": [{"text": ""}, {"text": "", "count": count}]}


@pytest.mark.parametrize(
    ("verdict", "hides_others"),
    [
        (verdict_of(lost()), False),
        (verdict_of(lost(), checkers=[FEW_WRITES]), False),
        (verdict_of(lost(), checkers=[UNDECIDED]), True),
        (verdict_of(lost(), cause=cause(0, 3)), False),
        (verdict_of(lost(), cause=cause(0, 5000)), True),
        (verdict_of(lost(), cause=cause(1, 5000)), False),
        (verdict_of({"checker": "server-exits", "kind": "node-failed", "text": "n1 exited"}), True),
    ],
)
def test_wrong_data_hides_others_only_if_it_lasts_or_leaves_a_checker_undecided(execute, verdict, hides_others):
    assert [finding.hides_others for finding in execute(verdict)[0].unexpected] == [hides_others]


@pytest.mark.parametrize(("missed", "kinds"), [([True, True], ["lost", "deleted-value"]), ([True, False], ["lost"])])
def test_a_symptom_is_a_deleted_value_only_if_all_its_anomalies_are(execute, missed, kinds):
    outcome, _ = execute(verdict_of(*(lost(missed_delete=each) for each in missed)))
    assert [[symptom.kind for symptom in group.symptoms] for group in outcome.groups] == [kinds]


@pytest.mark.parametrize("unexplained", [0, 1])
def test_a_limit_excuses_a_symptom_only_if_it_explains_each_anomaly(unexplained):
    excused = lost(**{SETTINGS_LIMIT: {"text": "fsync is off."}})
    [finding] = failures_in(decode_verdict(verdict_of(excused, *[lost()] * unexplained)))
    assert bool(finding.limit) == (not unexplained)
