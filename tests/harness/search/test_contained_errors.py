"""An error while explaining or listing one failure costs only that explanation."""

import json
from xml.etree import ElementTree

import pytest

from raftstorm.harness.cli import explore, search_session
from raftstorm.harness.search import bug_entries, search_page
from raftstorm.harness.search.bug_entries import BugEntry
from raftstorm.harness.serve import failure_pages, run_list, search_pages
from raftstorm.results.index import entry as index_entry
from raftstorm.results.nightly import bug_report, comparison, outputs, text_summary
from raftstorm.results.storage.store import BUG_REPORT, RunFolder
from tests.harness.search.generated_searches import end_search, pages_of, store_night
from tests.harness.search.test_bugs import finding, runs, stored

LINE = "raftstorm could not show"
OTHERS = ("stale read", "stuck node")


@pytest.fixture
def store(tmp_path):
    search = stored(tmp_path / "explore", runs("lost/cut", "stale/power", "stuck/kill"), [])
    for run in search.folder.glob("runs/*"):
        RunFolder(run).save_run({"options": {}})
        RunFolder(run).save_verdict({"verdict": "invalid", "anomalies": [], "checkers": [], "operations": {"total": 1}})
    return search


@pytest.fixture
def inject(monkeypatch, contained_errors):
    """Makes a function fail for the failure "lost", or `always`."""

    def inject(owner, name, *, always=False):
        original = getattr(owner, name)

        def failing(*arguments, **keywords):
            if always or "kind='lost'" in repr(arguments[0]):
                raise TypeError("<injected>")
            return getattr(original, "fget", original)(*arguments, **keywords)

        monkeypatch.setattr(owner, name, property(failing) if isinstance(original, property) else failing)

    yield inject
    assert {str(error) for error in contained_errors} == {"<injected>"}
    contained_errors.clear()


@pytest.mark.parametrize(
    ("owner", "name"),
    [(bug_entries, "_patterns"), (bug_entries, "_example"), (bug_entries, "_obscured_by"), (BugEntry, "explanation")],
)
def test_the_other_entries_remain_in_every_view(owner, name, store, inject, capsys, tmp_path):
    inject(owner, name)
    code, terminal, summary = end_search(store, capsys)
    assert (code, "INVALID: 3 failures" in terminal) == (1, True)
    assert [bool(bug["error"]) for bug in summary["bugs"]] == [True, False, False]
    pages = pages_of(tmp_path)
    for view in (terminal, (store.folder / "report.html").read_text(), pages["/failures/"].text):
        assert (view.count(LINE), [title in view for title in OTHERS]) == (1, [True, True])
    assert "&lt;injected&gt;" in pages["/failures/"].text


def test_an_unexplained_entry_keeps_its_run_and_is_not_stored(store, inject, capsys):
    inject(bug_entries, "_patterns")
    assert "trial-0" in end_search(store, capsys)[2]["bugs"][0]["command"]
    assert not (store.folder / bug_entries.FILE).exists()
    assert "3 unexpected failures" in outputs.write_outputs(store_night(store), [], ())


@pytest.mark.parametrize(
    ("owner", "name", "bugs"),
    [
        (bug_entries, "ranked_bugs", 0),
        (bug_entries, "by_heading", 3),
        (search_session, "survey_table", 3),
        (search_session, "count_expected", 3),
        (search_session, "not_seen_again", 3),
        (search_session.RealSession, "_to_shrink", 3),
        (explore, "write_search_page", 3),
    ],
)
def test_the_verdict_and_the_exit_code_remain(owner, name, bugs, store, inject, capsys):
    inject(owner, name, always=True)
    code, terminal, summary = end_search(store, capsys)
    assert (code, terminal[:7], terminal.count(LINE), "resume: " in terminal) == (1, "INVALID", 1, True)
    assert (summary["verdict"], len(summary["bugs"]), len(summary["errors"])) == ("invalid", bugs, 1)
    assert (store.folder / "report.html").exists() == (owner is not explore)


@pytest.mark.parametrize(
    ("owner", "name", "path", "status", "remains"),
    [
        (failure_pages, "bug_entries", "/failures/", 200, "<table"),
        (failure_pages, "bug_histories", "/failures/", 200, "stuck node"),
        (search_pages, "totals_of", "/searches/", 200, "<main>"),
        (search_page, "survey_table", "/searches/search/", 200, "stuck node"),
        (run_list, "_best_matches", "/", 200, "c-0"),
        (index_entry, "summary_fields", "/", 200, "c-0"),
        (failure_pages, "grids", "/nights/", 500, "All runs"),
    ],
)
def test_a_page_of_serve_says_what_failed(owner, name, path, status, remains, store, inject, tmp_path):
    outputs.write_outputs(store_night(store), [], ())
    inject(owner, name, always=True)
    page = pages_of(tmp_path, [path])[path]
    assert (page.status, LINE in page.text, remains in page.text) == (status, True, True)


@pytest.mark.parametrize(
    ("owner", "name"),
    [(comparison, "_describe"), (outputs, "_annotate"), (text_summary, "origin"), (text_summary, "replay_location")],
)
def test_a_night_keeps_its_other_failures_and_its_files(owner, name, store, inject):
    night = store_night(store)
    inject(owner, name)
    text = outputs.write_outputs(night, [], ())
    for view in (text, (night / "summary.md").read_text(), (night / "index.html").read_text()):
        assert all(each in view for each in (LINE, "3 unexpected failures", *OTHERS))
    assert json.loads((night / "night.json").read_text())["errors"]
    assert len(ElementTree.parse(night / "junit.xml").findall("*/testcase[failure]")) >= 3
    assert len([*night.glob("issues/open/*")]) >= 2


def test_one_file_of_a_night_does_not_cost_the_others(store, inject):
    inject(outputs, "render_junit", always=True)
    night = store_night(store)
    assert f"{LINE} junit.xml" in outputs.write_outputs(night, [], ())
    assert all((night / name).exists() for name in ("summary.md", "index.html", "night.json"))


def test_an_error_in_a_bug_report_does_not_end_a_reduction(inject, tmp_path):
    inject(bug_report, "report_blocks", always=True)
    bug_report.write_bug_report(RunFolder(tmp_path), finding("lost").failure)
    assert LINE in (tmp_path / BUG_REPORT).read_text()
