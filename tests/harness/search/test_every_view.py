"""Any search can be shown in every view."""

import html
import json
from types import SimpleNamespace
from xml.etree import ElementTree

import pytest

from raftstorm.harness.search.bug_entries import numbered_bugs
from raftstorm.results.analysis.cause.expected import _covered
from raftstorm.results.analysis.sent_requests import forms_of
from raftstorm.results.analysis.triggers import circumstances_of
from raftstorm.results.bugs.occurrences import occurrences_in
from raftstorm.results.nightly.outputs import write_outputs
from raftstorm.results.storage.store import RunFolder
from tests.harness.search.generated_searches import end_search, generate_search, pages_of, store_night
from tests.sampling import slow_after

pytestmark = pytest.mark.heavy


def is_passed_over(occurrence, patterns, store):
    """Asks the code that applies `--expected` to a run."""
    own = [each for each in occurrence.group.evidence if each.failure == occurrence.group.primary]
    if occurrence.failure != occurrence.group.primary and len({each.after for each in own}) > 1:
        return True  # a further symptom is covered only with all anomalies of the first, and other entries have some
    verdict = RunFolder(store.run_path(occurrence.outcome)).stored_verdict()
    covered = _covered(verdict, patterns, "it", SimpleNamespace(operations_at=lambda _: []))
    shown = {(circumstances_of(verdict.anomalies[at]), forms_of(verdict.anomalies[at])) for at in covered}
    return (occurrence.after, occurrence.forms) in shown


@pytest.mark.parametrize("seed", slow_after(60, range(600)))
def test_every_view_lists_the_failures_of_any_search(seed, tmp_path, capsys, contained_errors):
    store = generate_search(tmp_path, seed)
    outcomes = [*store.journal.read()]
    failing_seeds = {each.outcome.seed for each in occurrences_in(outcomes)}
    code, terminal, summary = end_search(store, capsys)
    bugs, page = summary["bugs"], html.unescape((store.folder / "report.html").read_text())
    assert contained_errors == []
    assert (code, {seed for bug in bugs for seed in bug["seeds"]}) == (int(bool(failing_seeds)), failing_seeds)
    for bug, grouped in zip(bugs, numbered_bugs(outcomes, [*store.reductions.read()]).values(), strict=True):
        assert (f"  {bug['number']}. " in terminal, f">{bug['number']}. " in page) == (True, True)
        kept = [each for each in grouped.occurrences if store.kept_run(store.run_name(each.outcome))]
        assert all(is_passed_over(each, bug["patterns"], store) for each in kept)

    night = store_night(store)
    text = write_outputs(night, [], store.settings.options["expected"])
    found = [each for each in json.loads((night / "night.json").read_text())["found"] if not each["expected"]]
    of_search = [(bug["id"], bug["class"] or "", bug["needed_forms"], bug["patterns"]) for bug in bugs if bug["run"]]
    of_night = [(*(each["failure"][name] for name in ("id", "trigger", "forms")), each["patterns"]) for each in found]
    assert sorted(of_night) == sorted(of_search)
    for view in (text, (night / "summary.md").read_text(), (night / "index.html").read_text()):
        assert (f"{len(found)} unexpected failure" in view) == bool(found)
    cases = ElementTree.parse(night / "junit.xml").findall("*/testcase[failure]")
    assert sum(case.get("name") != "runs" for case in cases) == len(found)

    pages = pages_of(tmp_path)
    assert {path: each.status for path, each in pages.items()} == dict.fromkeys(pages, 200)
    assert all(bug["title"] in html.unescape(pages["/failures/"].text) for bug in bugs)
    assert not any("<i>" in each.text for each in pages.values())
    assert "unreadable" not in pages["/"].text.lower()
    assert contained_errors == []
