"""A search, a night, a list and each page of `serve` give the same account of the same failed runs."""

import html
import json
import re
from collections import Counter
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.run_entries import stored_entry
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.search.bug_entries import bug_entries
from raftstorm.harness.search.search_store import SearchSettings, create_search
from raftstorm.results.analysis.list_verdict import list_verdict
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.nightly.outputs import write_outputs
from raftstorm.results.nightly.reader import ENTRY_LINES, JOURNAL
from raftstorm.results.storage.store import PARTS, create
from raftstorm.results.storage.stored_verdict import decode_verdict
from tests.harness.search.generated_searches import outcome_of, pages_of, store_run, verdict_of
from tests.harness.search.test_bugs import AFTER, SYMPTOMS

DOWN = SYMPTOMS["dead"]
UP_AGAIN = DOWN | {"cannot_restart": False}
STALE, LOST, CRASH = SYMPTOMS["stale"], SYMPTOMS["lost"], SYMPTOMS["crash"]
STALE_TWICE = [STALE, STALE | {"checker": "register: read-consistency"}]
UNACKNOWLEDGED = LOST | {"details": {"unacknowledged": True}}

HELD = {"name": "it", "outcome": "held"}

CASES = {
    "a server stays down in some runs": ([[UP_AGAIN], [DOWN], [DOWN], [UP_AGAIN]], {"crash: bad header": 4}),
    "two crashes": ([[CRASH], [DOWN], [], [CRASH]], {"crash: nil map": 2, "crash: bad header": 1}),
    "checkers differ": ([STALE_TWICE, [STALE], STALE_TWICE[1:], []], {"stale read": 3}),
    "two bugs in a run": ([[STALE, CRASH], [STALE], [LOST], []], {"stale read": 2, "crash: nil map": 1, "lost": 1}),
    "two names of one symptom": ([[SYMPTOMS["high"]], [SYMPTOMS["low"]], []], {"counter too high": 2}),
    "an exit without an error": (
        [[CRASH], [DOWN], [CRASH | {"site": "exited with code 1"}]],
        {"crash: nil map": 1, "crash: bad header": 1, "crash: exited with code 1": 1},
    ),
    "a write that was never acknowledged": ([[UNACKNOWLEDGED], []], {"dirty read": 1}),
}


def verdict_with(symptoms):
    def anomaly(symptom):
        details = {"after": [*AFTER["power"]], "site": symptom.get("site"), "node": "n1"} | symptom.get("details", {})
        operations = [] if "site" in symptom else [1, 2]
        return {
            **symptom,
            "text": f"a {symptom['kind']}",
            "operations": operations,
            "details": details,
            "promise": "it",
        }

    return verdict_of([*map(anomaly, symptoms)], ()) | {"tested": []}


def titles_on_runs_page(page):
    return Counter(map(html.unescape, re.findall(r"<p><b>(.*?)</b>", page.text)))


def rows_on_failures_page(page):
    rows = re.findall(r'class="name"><a href="[^"]*">(.*?)</a>.*?<div>(\d+) of (\d+) ', page.text, re.DOTALL)
    return [(html.unescape(title), int(seen), int(runs)) for title, seen, runs in rows]


def with_counts(bugs, runs):
    return sorted((title, seen, len(runs)) for title, seen in bugs.items())


@pytest.fixture(params=CASES.values(), ids=CASES)
def case(request, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    runs, bugs = request.param
    return [*map(verdict_with, runs)], bugs


def test_runs_by_hand(case):
    verdicts, bugs = case
    for number, verdict in enumerate(verdicts):
        store_run(Path(f"results/runs/run-{number}"), verdict, workload=["register", "set", "counter"])
    pages = pages_of(Path("results"), ("/", "/failures/"))
    assert sorted(rows_on_failures_page(pages["/failures/"])) == with_counts(bugs, verdicts)
    folded = Counter({"stale read": pages["/"].text.count("and 1 more failure")})  # a row with a cause shows only that
    titles = titles_on_runs_page(pages["/"]) + folded
    titles["counter too high"] += titles.pop("counter too low", 0)  # a run is described by what it has shown itself
    assert +titles == bugs


def store_night(name, verdicts, commit, ended):
    night, entries = Path("results/nights", name), []
    for number, verdict in enumerate(verdicts):
        experiment = Experiment(seed=number, results=str(night / "runs"), name=f"c-{number}", cluster="docker")
        run = PlannedRun(
            "c", number, experiment, tested=Revision(system="it", commit=commit * 40, clean=True, subject="Add <it>")
        )
        store_run(run.folder, verdict)
        entries.append(replace(stored_entry(run, decode_verdict(verdict)), run=run.relative_folder, ended=ended))
    (night / JOURNAL).write_bytes(b"".join(map(ENTRY_LINES.encode, entries)))
    return night


def test_a_fix_is_on_every_page(case):
    verdicts, bugs = case
    broken = store_night("one", verdicts, "a", "2027-01-01T03:00:00Z")
    write_outputs(broken, [], [])
    passed = verdict_with([]) | {"faults": [{"kind": "power", "effective": 1}], "promises": [HELD]}
    terminal = write_outputs(store_night("two", [passed] * 40, "b", "2027-01-02T03:00:00Z"), [broken], [])
    assert len(re.findall("^GONE ", terminal, re.MULTILINE)) == len(bugs)
    pages = pages_of(Path("results"), ("/failures/",))
    assert pages.pop("/failures/").text.count("<b>Gone</b>") == len(bugs)
    assert [page.text.count("<b>Gone</b>") for page in pages.values()] == [1] * min(2, len(bugs))


def test_a_night(case):
    verdicts, bugs = case
    night = store_night("one", verdicts, "a", "2027-01-01T03:00:00Z")
    terminal = write_outputs(night, [], [])
    pages = pages_of(Path("results"), ("/failures/", "/nights/"))
    assert sorted(rows_on_failures_page(pages["/failures/"])) == with_counts(bugs, verdicts)
    found = json.loads((night / "night.json").read_text())["found"]
    assert sorted(each["seen"] for each in found) == sorted(bugs.values())
    for title, seen in bugs.items():
        assert re.search(rf"FOUND +{title}.* {seen} of {len(verdicts)}", terminal)
        assert title in pages["/nights/"].text
    for page in (page for path, page in pages.items() if path.startswith("/failures/one")):
        assert all(fact in page.text for fact in ("FOUND", "aaaaaaa Add &lt;it&gt;", "raftstorm ", "latest stored run"))


def test_a_search(case):
    verdicts, bugs = case
    settings = SearchSettings(options={"system": "it"}, first_seed=0, version="", real=True)
    outcomes = [outcome_of(number, verdict) for number, verdict in enumerate(verdicts)]
    store = create_search(Path("results/explore/it"), settings, outcomes)
    for outcome, verdict in zip(outcomes, verdicts, strict=True):
        store_run(store.run_path(outcome), verdict)
    listed = [(entry.group.title, len(entry.seeds), entry.search_runs) for entry in bug_entries(store, outcomes)]
    assert sorted(rows_on_failures_page(pages_of(Path("results"), ("/failures/",))["/failures/"])) == sorted(listed)
    without_triggers = [(re.sub(r" \(.*power failure\)", "", title), *counts) for title, *counts in listed]
    assert sorted(without_triggers) == with_counts(bugs, verdicts)


def test_a_list(case):
    verdicts, bugs = case
    whole = create(Path("results/runs"), "list")
    whole.save_run({"options": {"system": "it"}})
    for number, verdict in enumerate(verdicts):
        store_run(whole.path / PARTS / str(number + 1), verdict)
    assert sorted(each["title"] for each in list_verdict(whole)["failures"]) == sorted(bugs)
