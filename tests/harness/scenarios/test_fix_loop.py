"""From a violated scenario to a confirmed fix, in a search, a run and a night. All of it is in virtual time."""

import json
import tomllib
from math import ceil
from pathlib import Path
from unittest.mock import Mock
from xml.etree import ElementTree

import pytest

from benchmarks.raft_invariants.textbook import Raft
from raftstorm.checkers.raft.polled_invariants import PolledInvariants
from raftstorm.checkers.raft.scenario_log import Ending, Play
from raftstorm.harness.batch.series import Series
from raftstorm.harness.cli import shrink
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.nightly.bisection import _probe
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.scenarios.catalog import SCENARIOS, SWEEPS
from raftstorm.harness.search.real import reduction
from raftstorm.harness.search.real.scenario_runs import PER_RUN, SHARE, Budget, plan_scenario_run
from raftstorm.harness.search.real.space import read_space
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from raftstorm.scenarios import NotReached, Stage
from tests.command import command_output
from tests.harness.scenarios import lease_textbook
from tests.harness.scenarios.matrix import options
from tests.harness.scenarios.test_command import CLUSTER, SYSTEM, outcomes
from tests.sampling import slow_after

pytestmark = [pytest.mark.usefixtures("textbook"), pytest.mark.heavy]
SLOW = ("forget-term", "never-sync", "vote-by-length", "vote-twice", "count-old-votes", "commit-alone", "no-back-up")


def answer(reproducer, *settings):
    code, out, _ = command_output("run", reproducer, *(f"--param={each}" for each in settings))
    return code, out


@pytest.mark.parametrize("mistake", ["commit-old-terms", *(pytest.param(x, marks=pytest.mark.slow) for x in SLOW)])
def test_a_search_writes_a_reproducer_that_only_the_fix_passes(mistake):
    search = json.loads(command_output("explore", *CLUSTER, f"--param=mistake={mistake}", "--seed=1", "--json")[1])
    assert "violated" in outcomes(search).values()
    assert search["bugs"]
    for bug in search["bugs"]:
        assert bug["trigger"].startswith("the scenario ")
        code, out = answer(bug["experiment"], "mistake=none")
        assert (code, "Gone: " in out) == (0, True), out
        code, out = answer(bug["experiment"], "snapshot_every=26")
        assert (code, "Still fails: " in out) == (1, True), out


@pytest.mark.slow
def test_a_search_that_goes_on_plays_each_scenario_before_it_measures_one():
    arguments = "--scenario=figure-8,short-stale-log", "--param=mistake=commit-old-terms", "--runs=2", "--jobs=1"
    _, out, progress = command_output("explore", *CLUSTER, *arguments, "--keep-going")
    assert progress.index("short-stale-log passed") < progress.index("measuring ")
    assert "trigger: the scenario figure-8. It fails in 3 of 3 runs" in out
    assert "tried: only scenarios" in out


def test_repeats_that_break_another_rule_give_a_measured_reproducer(monkeypatch):
    """Which rule a mistake breaks first depends on the polls. Here, the first run misses the election."""

    def rules(invariants, rules=PolledInvariants._rules):
        return {name: rule for name, rule in rules(invariants).items() if measured or name != "voters-compare-logs"}

    def measure(*arguments, measure=shrink.shrink_real_run):
        measured.append(True)
        return measure(*arguments)

    measured = []
    monkeypatch.setattr(PolledInvariants, "_rules", rules)
    monkeypatch.setattr(shrink, "shrink_real_run", measure)
    arguments = "--scenario=old-log-campaigns", "--param=mistake=vote-by-length", "--seed=1", "--json"
    code, out, summary = command_output("run", *CLUSTER, *arguments)
    verdict = json.loads(out)
    [reproducer] = verdict["reproducers"]
    baseline = tomllib.loads(Path(reproducer).read_text())["reproduces"]
    assert (code, verdict["scenarios"][0]["broken"]) == (1, "leaders-are-complete")
    assert baseline["sighting"]["failure"]["id"] == "voters-compare-logs"
    assert baseline["rate"]["failed"] == baseline["rate"]["runs"] == 3
    assert "may be one bug" in summary
    assert answer(reproducer, "mistake=none")[0] == 0


def test_a_reproducer_that_breaks_another_rule_gives_a_measured_one_for_that(monkeypatch):
    def rules(invariants, rules=PolledInvariants._rules):
        return {name: rule for name, rule in rules(invariants).items() if name != "voters-compare-logs"}

    with monkeypatch.context() as patch:
        patch.setattr(PolledInvariants, "_rules", rules)
        arguments = "--scenario=old-log-campaigns", "--param=mistake=vote-by-length", "--seed=1", "--json"
        [first] = json.loads(command_output("run", *CLUSTER, *arguments)[1])["reproducers"]
    code, out, summary = command_output("run", first, "--json")
    [other] = json.loads(out)["replay"]["new_failures"]
    baseline = tomllib.loads(Path(other["reproducer"]).read_text())["reproduces"]
    assert (code, "may be one bug" in summary) == (1, True)
    assert baseline["sighting"]["failure"]["id"] == other["id"] == "voters-compare-logs"
    assert baseline["rate"]["failed"] == other["runs"] >= 3
    code, out = answer(other["reproducer"], "mistake=none")
    assert (code, "Gone: " in out) == (0, True), out


def test_a_run_writes_a_reproducer_whose_passes_count_only_with_the_witness():
    arguments = ("--scenario=two-candidates,figure-8", "--param=mistake=commit-old-terms", "--json")
    code, out, _ = command_output("run", *CLUSTER, *arguments)
    [reproducer] = json.loads(out)["reproducers"]
    assert code == 1
    assert 'scenario = ["figure-8"]' in Path(reproducer).read_text()
    report = Path(reproducer).with_name("bug-report.md").read_text()
    assert "and cannot commit." in report
    assert "a leader commits only entries of its own term" in report.partition("## Expected behaviour")[2]
    assert '<span class="entries kind-' in Path(reproducer).with_name("report.html").read_text()
    assert '"row">Last term<' in Path(reproducer).with_name("report.html").read_text()
    _, out = answer(reproducer, "left_out=last_term")
    assert "It did not recur, but the scenario figure-8 was not reached (needs last_term)" in out


def test_a_search_plays_every_scenario_first_and_then_gives_them_their_share():
    space, _ = read_space({"system": SYSTEM[1], "cluster": "local"})
    families = [each.family for each in SCENARIOS.values()]
    before, sweeps = families.index(SWEEPS), families.count(SWEEPS)  # each of those has a run of its own
    first_pass = ceil(before / PER_RUN) + sweeps + ceil((len(families) - before - sweeps) / PER_RUN)
    finished = []
    runs = round(2.5 * first_pass / SHARE)  # enough for a second pass
    for number in range(runs):
        task = plan_scenario_run(space, number, number, finished, [], Budget())
        names = task.choices["scenario"] if task else ()
        plays = [Play(name, Ending.VIOLATED if name == "figure-8" else Ending.PASSED) for name in names]
        run = {"number": number, "seed": number, "outcome": Outcome.VALID, "seconds": 30.0}
        finished.append(FinishedRun(**run, choices=task.choices if task else {}, scenarios=tuple(plays)))
    assert [play.name for run in finished[:first_pass] for play in run.scenarios] == [*SCENARIOS]
    assert not finished[first_pass].scenarios
    assert {play.name for run in finished[first_pass:] for play in run.scenarios} == {*SCENARIOS} - {"figure-8"}
    assert sum(bool(run.scenarios) for run in finished) == pytest.approx(runs * SHARE, abs=1)
    assert {run.choices["nodes"] for run in finished if run.scenarios} == {3, 5}


def test_a_search_gives_the_scenarios_about_locks_their_workload():
    with lease_textbook.with_clocks():
        given = {"system": lease_textbook.__file__, "cluster": "local", "scenario": ["expiry"]}
        task = plan_scenario_run(read_space(given)[0], 0, 0, [], [], Budget())
    assert "leases" in task.choices["workload"]


@pytest.mark.parametrize(("run_s", "runs"), [(30, 5), (50, 3), (75, 2)])
def test_the_first_pass_takes_about_half_of_a_search_of_five_minutes(run_s, runs):
    space, _ = read_space({"system": SYSTEM[1], "cluster": "local"})
    finished = []
    while task := plan_scenario_run(space, 0, 0, finished, [], Budget(300 - run_s * len(finished))):
        finished.append(FinishedRun(number=0, seed=0, outcome=Outcome.VALID, seconds=run_s, choices=task.choices))
    assert len(finished) == runs


@pytest.mark.parametrize(("used_s", "goes_on"), [(60, True), (130, False)])
def test_the_first_pass_counts_the_time_of_runs_in_progress(used_s, goes_on):
    space, _ = read_space({"system": SYSTEM[1], "cluster": "local"})
    first = plan_scenario_run(space, 0, 0, [], [], Budget())
    finished = [FinishedRun(number=0, seed=0, outcome=Outcome.VALID, seconds=30, choices=first.choices)]
    running = [plan_scenario_run(space, 1, 1, finished, [], Budget())]
    task = plan_scenario_run(space, 2, 2, finished, running, Budget(300 - used_s, used_s, jobs=4))
    assert (task is not None) == goes_on


@pytest.mark.parametrize("given", [{"scenario": ["none"]}, {"nemesis": ["kill"]}, {"nodes": 2}])
def test_a_search_can_do_without_scenarios(given):
    assert read_space({"system": SYSTEM[1], "cluster": "local", **given})[0].scenarios == ()


@pytest.mark.parametrize(("expected", "result"), [([], "failure"), (["Current-term commit rule"], "skipped")])
def test_a_night_has_a_test_case_for_each_scenario(expected, result):
    Path("night.toml").write_text(f"""
        budget = "20m"
        expected = {expected}
        [[cell]]
        name = "raft"
        system = "{SYSTEM[1]}"
        cluster = "local"
        nodes = 3
        runs = 1
        scenario = ["figure-8", "late-acknowledgement", "short-stale-log"]
        param = ["mistake=commit-old-terms"]
    """)
    code, out, error = command_output("nightly", "night.toml")
    assert code == (0 if expected else 1), out + error
    assert "in the cell raft: 1 passed; 1 violated (figure-8); 1 skipped." in out
    [failure] = json.loads(next(Path().glob("**/night.json")).read_text())["found"]
    assert (failure["seen"], failure["of"]) == (1, 1)  # the run of the other scenarios could not show it
    cases = ElementTree.parse(next(Path().glob("**/junit.xml"))).iter("testcase")
    assert {case.get("name"): case[0].tag for case in cases if case.get("name").startswith("scenario ")} == {
        "scenario figure-8": result,
        "scenario late-acknowledgement": "skipped",
        "scenario short-stale-log": "system-out",
    }


def run_schedule(schedule, *arguments):
    Path("schedule.toml").write_text(schedule)
    return json.loads(command_output("run", *CLUSTER, "--schedule=schedule.toml", "--rate=60", *arguments, "--json")[1])


@pytest.mark.parametrize("pattern", ["Vote persistence after a restart", "stale read"])
def test_a_run_goes_on_only_after_an_expected_violation(pattern):
    schedule = '[[fault]]\nat = 0.5\nfor = 3\nkind = "partition"\ngroups = [["n1"], ["n2"], ["n3"]]\n'
    schedule += '[[fault]]\nat = 2.5\nfor = 0.3\nkind = "kill"\nvariant = "all"\n'
    verdict = run_schedule(schedule, "--time-limit=10", "--param=mistake=forget-term", f"--expected={pattern}")
    assert verdict["anomalies"][0]["details"]["rule"] == "votes-are-kept"
    promises = {each["name"]: each["outcome"] for each in verdict["promises"]}
    assert (promises["register"] == "not checked") == (pattern == "stale read")


def test_a_night_that_ends_at_its_expected_failure_does_not_pass():
    cell = f'name = "raft"\nsystem = "{SYSTEM[1]}"\ncluster = "local"\nnodes = 3\nruns = 1\nscenario = "figure-8"\n'
    head = 'budget = "20m"\nexpected = ["Current-term commit rule"]\n'
    Path("night.toml").write_text(f'{head}[[cell]]\n{cell}param = ["mistake=commit-old-terms"]')
    code, out, _ = command_output("nightly", "night.toml")
    assert (code, "no run has checked a workload" in out) == (2, True)
    assert "Nights have kept these runs" in command_output("runs")[1]


@pytest.mark.parametrize("seed", slow_after(1, range(2, 12)))
def test_writes_reach_the_successor_of_an_isolated_leader_long_before_the_timeout(seed):
    schedule = '[[fault]]\nat = 2\nfor = 8\nkind = "partition"\nvariant = "isolate-leader"\n'
    verdict = run_schedule(schedule, "--time-limit=10", "--call-timeout=6", f"--seed={seed}")
    history = [*map(json.loads, Path(verdict["run"], "history.jsonl").read_text().splitlines())]
    writes = [each for each in history if (each["type"], each["f"]) == ("ok", "write")]
    first_timeout = next(each for each in history if each["type"] == "info")
    meanwhile = [each for each in writes if each["node"] != first_timeout["node"]]
    assert {5, 6, 7} <= {each["time"] // 10**9 for each in meanwhile}, "one client never waits for the old leader"
    assert verdict["verdict"] == "valid"
    assert not any(gap["kind"] == "outage" for gap in verdict["gaps"])


def test_a_load_that_a_schedule_leaves_paused_resumes_and_a_spared_leader_is_named():
    schedule = '[[fault]]\nat = 0.2\nfor = 0.1\nkind = "pause"\nnodes = ["follower-1"]\nend_when = {writes = 0}\n'
    verdict = run_schedule(f"{schedule}[[load]]\nat = 0\nper_second = 0\n", "--time-limit=30", "--failover-timeout=5")
    assert verdict["verdict"] == "valid"
    assert any("No fault took the leader away" in gap["text"] for gap in verdict["gaps"])


@pytest.mark.slow
@pytest.mark.parametrize("scenarios", ["late-acknowledgement", "short-stale-log,crash-around-snapshot"])
def test_a_failure_after_a_scenario_that_was_not_reached_has_a_reproducer_that_the_fix_passes(scenarios, monkeypatch):
    def request(raft, message, respond, serve=Raft.request):
        is_wrong = message["op"] == "read" and "5000" not in message["key"]  # which spares the scenarios' keys
        serve(raft, message, lambda response: respond(response | {"value": -7} if is_wrong else response))

    with monkeypatch.context() as patch:
        patch.setattr(Raft, "request", request)
        arguments = f"--scenario={scenarios}", "--param=snapshot_every=1000", "--no-final-restart", "--name=failing"
        assert command_output("run", *CLUSTER, *arguments)[0] == 1
        code, out, error = command_output("shrink", "failing", *SYSTEM, "--json")
        assert code == 0, error
    code, out = answer(json.loads(out)["experiment"], "snapshot_every=999")
    assert (code, "Gone: " in out) == (0, True), out


def test_a_scenario_that_a_search_has_no_time_to_measure_is_measured_when_it_resumes(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(reduction, "MAX_REDUCTION_S", 3)
        patch.setattr(reduction, "ATTEMPT_S", 1)
        command_output("explore", *CLUSTER, "--scenario=figure-8", "--param=mistake=commit-old-terms")
    [search] = {path.parent for path in Path("results/explore").glob("2*/report.html")}
    out = command_output("explore", "--resume", search, *SYSTEM, "--minutes=0.1")[1]
    assert "trigger: the scenario figure-8" in out


def test_a_night_keeps_a_violation_if_the_cluster_for_the_other_scenarios_cannot_start(monkeypatch):
    def create_once(series, plan, create=Series.create):
        if series.started:
            raise CannotRun("No port is free.")
        return create(series, plan)

    monkeypatch.setattr(Series, "create", create_once)
    cell = f'name = "raft"\nsystem = "{SYSTEM[1]}"\ncluster = "local"\nnodes = 3\nruns = 1\n'
    cell += 'scenario = ["figure-8", "short-stale-log"]\nparam = ["mistake=commit-old-terms"]'
    Path("night.toml").write_text(f'budget = "20m"\n[[cell]]\n{cell}')
    code, out, _ = command_output("nightly", "night.toml")
    assert (code, "1 violated (figure-8); 1 not played" in out) == (1, True), out


def test_a_bisection_without_a_short_schedule_plays_only_the_violated_scenario():
    plays = Play("two-candidates", Ending.PASSED), Play("figure-8", Ending.VIOLATED)
    entry = Mock(seed=1, scenarios=plays, replays=lambda _: False)
    experiment = Experiment(cluster="local", scenario=("two-candidates", "figure-8"))
    template = PlannedRun(cell="raft", number=0, experiment=experiment, tested=Mock())
    run, _ = _probe(Mock(by_cell=lambda: {"raft": [entry]}), Mock(), template, risk=0.01)
    assert run.experiment.scenario == ("figure-8",)


TEN_FAMILIES = [
    ("crash-after-vote", "forget-vote"),
    ("minority-commits-nothing", "commit-alone"),
    ("two-candidates", "vote-twice"),
    ("figure-8", "commit-old-terms"),
    ("deposed-leader-is-asked", "local-reads"),
    ("long-stale-log", "no-previous-check"),
    ("short-stale-log-gets-snapshot", "merge-snapshot"),
    ("crash-after-commit", "never-sync"),
    ("follower-meets-snapshot", "heartbeats-at-snapshot"),
    ("vote-survives-snapshot", "install-clears-vote"),
]


@pytest.mark.slow
@pytest.mark.parametrize(("scenario", "mistake"), TEN_FAMILIES)
def test_one_command_confirms_a_fix(scenario, mistake):
    out = command_output("run", *options(3, [], [], mistake), f"--scenario={scenario}", "--json")[1]
    [reproducer] = json.loads(out)["reproducers"]
    code, out = answer(reproducer, "mistake=none")
    assert (code, "Gone: " in out) == (0, True), out


@pytest.mark.slow
def test_a_fix_is_confirmed_although_its_scenario_is_often_missed(monkeypatch):
    async def elect(stage, *among, elect=Stage.elect):
        if not among and runs.setdefault(stage, len(runs)) % 5 != 4:
            raise NotReached("the timers were unlucky")
        return await elect(stage, *among)

    runs = {}
    out = command_output("run", *CLUSTER, "--scenario=figure-8", "--param=mistake=commit-old-terms", "--json")[1]
    [reproducer] = json.loads(out)["reproducers"]
    monkeypatch.setattr(Stage, "elect", elect)
    out = answer(reproducer, "mistake=none")[1]
    assert "Gone: " in out, out
