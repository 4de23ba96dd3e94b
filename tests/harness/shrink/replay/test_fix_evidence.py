"""A run without a failure counts towards a fix only if it did what the failure needs."""

import json
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest
from msgspec.structs import replace

from raftstorm.checkers.events import EventType, EventWithRequests, Request
from raftstorm.client import Client, Forms
from raftstorm.harness.batch.cluster_task import ClusterTask
from raftstorm.harness.nightly.journal_entries import verdict_entry
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.shrinking import with_needs
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.run.finished_run import finished_run
from raftstorm.harness.run.overtaken_requests import overtaken_requests
from raftstorm.harness.schedules import Script
from raftstorm.harness.search.real.earlier_bugs import MAX_RUNS, EarlierBugs
from raftstorm.harness.shrink.replay.baselines import baseline_of
from raftstorm.harness.shrink.replay.confirmation import answer
from raftstorm.results.analysis.rates import Rate
from raftstorm.results.analysis.same_failure import observations_in
from raftstorm.results.bugs.baseline import Baseline, missing_evidence
from raftstorm.results.bugs.finished_run import RUN_LINES, Conditions
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.nightly.failure_period import latest_period
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.storage.store import create
from raftstorm.results.storage.stored_verdict import decode_verdict
from tests.harness.shrink.replay.test_confirmation import FIXED, LOST, OLD, PASS
from tests.results.test_same_failure import verdict_of


def session(text):
    """Requests are written as SENT-ANSWERED in milliseconds. A final "!" means that the server refused the last."""
    times = [[int(ms) * 10**6 for ms in word.split("-")] for word in text.rstrip("!").split()]
    requests = tuple(Request(sent, "it", "ok", answered) for sent, answered in times)
    outcome = EventType.FAIL if text.endswith("!") else EventType.OK
    return EventWithRequests(
        index=0, time=times[-1][1] + 1, process=0, type=outcome, f="txn", value=[], requests=requests
    )


SCRIPTS = {
    "as written": (["0-1 4-5 8-9", "2-3 6-7 10-11"], []),
    "slow, but awaited": (["0-700 1402-2100", "701-1401 2101-2800"], []),
    "a lock": (["0-1 510-511 512-513", "2-515 516-517"], []),
    "a queue at a lock": (["0-1 1010-1011", "2-1013", "505-1015"], []),
    "a deadlock": (["0-1 4-1004!", "2-3 510-1006 1007-1008"], []),
    "one slow request": (["0-1 510-511 512-513", "2-800 801-802"], [(1, 0)]),
    "two slow requests": (["0-700 1005-1006 1007-1008", "502-1202 1203-1204!"], [(0, 0), (1, 0)]),
    "a slow commit that is refused": (["0-1 4-800!", "2-3 510-511"], [(0, 1)]),
    "a stalled server": (["0-2000", "505-2001"], [(0, 0)]),
    "a slow client": (["0-1 800-801", "505-506"], [(0, 0)]),
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_only_a_lock_may_change_the_order_of_requests(name):
    sessions, overtaken = SCRIPTS[name]
    assert [*overtaken_requests([*map(session, sessions)])] == overtaken


@pytest.mark.parametrize(("recorded", "conclusion"), [((), "nothing-shown"), (((0, 1),), "gone")])
def test_a_request_may_be_overtaken_only_if_it_was_in_the_failing_run(recorded, conclusion):
    baseline = Baseline(LOST, {}, ("set",), overtaken=recorded, fingerprint=OLD, rate=Rate(5, 5))
    assert answer(baseline, [replace(PASS, conditions=Conditions(overtaken=((0, 1),)))] * 9).conclusion == conclusion


def stored_run(path, failure="", *, forms="ab", faults=("power", "pause"), promise="held"):
    """The anomalies of wrong data have used the form "a"."""
    verdict = verdict_of(*filter(None, [failure]))
    for anomaly in verdict["anomalies"]:
        anomaly["promise"] = "it"
        anomaly["details"] |= {"forms": ["a"]} if ":" in anomaly["checker"] else {}
    folder = create(path.parent, path.name)
    folder.save_run({"forms": {"tested": [*forms]}})
    rows = [{"kind": kind, "effective": 1} for kind in faults]
    folder.save_verdict(verdict | {"faults": rows, "promises": [{"name": "it", "outcome": promise}]})
    return folder


def entry(folder, version, schedule=None):
    run = PlannedRun("c", 0, Experiment(seed=1, cluster="local"), tested=Revision(version=version), schedule=schedule)
    return verdict_entry(run, folder.stored_verdict(), folder)


def passes_in_next_search(schedule, failing, clean):
    outcome = finished_run(clean.stored_verdict(), clean)
    client = type("Own", (Client,), {"writes": Forms(["plain", "a", "b"])})
    space = Mock(plan=Mock(system=Mock(client=client), experiment=Experiment()))
    progress = Mock(interrupted=lambda: False, now_s=lambda: 0, budget_s=60)
    earlier_bugs = EarlierBugs(space, Mock(folder=clean.path), Mock(run=lambda *_: [(None, outcome)]), progress)
    earlier_bugs._template = lambda _: ClusterTask(Experiment(), {}, 0, {"time-limit": 1}, Script())
    return earlier_bugs._retry(schedule, failing)[0]


def test_a_loss_that_no_operation_shows_needs_every_form_of_its_run(tmp_path):
    failing, clean = stored_run(tmp_path / "failing"), stored_run(tmp_path / "clean", forms="a")
    loss = {"checker": "cold-data", "kind": "lost-cold-data", "text": "", "promise": "it", "details": {}}
    failing.save_verdict(failing.verdict() | {"anomalies": [loss]})
    needs = baseline_of(*observations_in(failing.stored_verdict()), failing)
    assert missing_evidence(needs, finished_run(clean.stored_verdict(), clean)) == "the form b did not run"


@pytest.mark.parametrize(
    ("failure", "change", "obstacle"),
    [
        ("lost/power", {}, ""),
        ("lost/power", {"forms": "a"}, ""),
        ("lost/power", {"forms": "b"}, "the form a did not run"),
        ("stuck/power", {}, ""),
        ("stuck/power", {"forms": "a"}, "the form b did not run"),
        ("lost/power", {"faults": ["pause"]}, "only 0 of 1 power fault took effect"),
        ("lost/power", {"promise": "not checked"}, 'the promise "it" was not checked'),
    ],
)
@pytest.mark.usefixtures("in_tmp_path")
def test_replays_searches_and_nights_agree(failure, change, obstacle, tmp_path):
    failing, clean = stored_run(tmp_path / "failing", failure), stored_run(tmp_path / "clean", **change)
    [observation] = observations_in(failing.stored_verdict())
    needs = baseline_of(observation, failing)
    assert missing_evidence(needs, finished_run(clean.stored_verdict(), clean)) == obstacle

    [group] = entry(failing, "1").groups
    short = ShortSchedule(
        failure=group.primary, text="", options={}, size="", failed=5, runs=5, observation=observation
    )
    for schedule in (None, with_needs(short, failing)):
        nights = [[entry(failing, "1", schedule)] * 5, [entry(clean, "2", schedule)] * 5]
        assert (latest_period(group, nights).runs_missing == 0) == (not obstacle)
    assert passes_in_next_search(short, failing, clean) == (0 if obstacle else MAX_RUNS)


@pytest.mark.parametrize(
    ("failure", "done", "gaps", "counts"),
    [
        ("stuck/none", True, [], True),
        ("stuck/none", False, [], False),
        ("stuck/none", True, [{"kind": "unrecovered-node", "text": "", "harmless": True}], False),
        ("stuck/power", True, [], False),
    ],
)
def test_a_run_that_works_to_its_end_counts_against_an_outage_without_a_fault(failure, done, gaps, counts, tmp_path):
    [observation] = observations_in(decode_verdict(verdict_of(failure)))
    clean = create(tmp_path, "clean")
    clean.save_run({"steps": [{"name": "final reads", "done": done}]})
    verdict = verdict_of() | {"gaps": gaps, "promises": [{"name": "node-recovery", "outcome": "not checked"}]}
    needs = Baseline(observation, {}, promises=("node-recovery",), needs_restart=False, fingerprint=OLD)
    assert (missing_evidence(needs, finished_run(decode_verdict(verdict), clean)) == "") == counts


def test_the_passes_that_an_earlier_release_remembers_do_not_count():
    stored = {"fingerprint": msgspec.to_builtins(FIXED), "sightings": [], "faults": {}, "promises": {"set": True}}
    attempt = RUN_LINES.decode(json.dumps(stored).encode(), "it")
    assert "not recorded" in missing_evidence(Baseline(LOST, {}, fingerprint=OLD), attempt)


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize(
    ("change", "text"),
    [("check", "Gone: "), ("lock", "Gone: "), ("delay", "a slow response changed the order of the requests")],
)
def test_only_a_fix_is_gone(change, text, tmp_path):
    def raftstorm(line):
        command = [sys.executable, "-m", "raftstorm", *line.split()]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    steps = [[["r", f"append{n}", None], ["append", f"append{1 - n}", 1]] for n in (0, 1)]
    (tmp_path / "s.toml").write_text(
        "".join(
            f"[[operation]]\nat = 0\nprocess = {n}\nf = 'txn'\nvalue_json = '{json.dumps(steps[n])}'\n"
            f"turns = {[[turn + n] for turn in (1, 3, 5, 7)]}\nforms = [[], ['scan']]\n"
            for n in (0, 1)
        )
    )
    load = "--schedule s.toml --time-limit 1"
    system = Path(__file__).with_name("skewed_store.py")
    assert raftstorm(f"run --system {system} --cluster local --nodes 1 --name found {load}").returncode == 1
    printed = raftstorm(f"replay found --param change={change}").stdout
    assert (text in printed, "Gone: " in printed) == (True, text == "Gone: "), printed


@pytest.mark.parametrize("rate", [Rate(2, 2), Rate(3, 5), Rate(5, 5)], ids=str)
@pytest.mark.usefixtures("in_tmp_path")
def test_a_night_needs_as_many_passes_as_a_replay(rate, tmp_path):
    failing, clean = stored_run(tmp_path / "failing", "lost/power"), stored_run(tmp_path / "clean")
    [observation] = observations_in(failing.stored_verdict())
    [group] = entry(failing, "1").groups
    sizes = {"size": "", "failed": rate.failed, "runs": rate.runs}
    short = with_needs(
        ShortSchedule(failure=group.primary, text="", options={}, observation=observation, **sizes), failing
    )
    passed = entry(clean, "2", short)
    night = latest_period(group, [[entry(failing, "1", short)], [passed]]).answer
    replay = answer(replace(short.needs, fingerprint=OLD, rate=rate), [replace(passed, fingerprint=FIXED)])
    assert (night.runs_needed, night.reason) == (replay.runs_needed, replay.reason)
    assert night.runs_needed > 0
