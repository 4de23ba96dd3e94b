"""The page of a search, from `report` and in `serve`, for the searches that releases have stored."""

from __future__ import annotations

import shutil
from pathlib import Path

import msgspec
import pytest

from raftstorm.harness.search.search_page import render_search_page, write_search_page
from raftstorm.harness.search.search_store import open_search
from raftstorm.harness.serve.run_store import RunStore
from raftstorm.results.analysis.same_failure import failures_in
from raftstorm.results.bugs.finished_run import RUN_LINES
from raftstorm.results.storage.store import RunFolder
from tests.command import command
from tests.harness.serve.serving import served
from tests.released.archives import RELEASED

pytestmark = pytest.mark.usefixtures("in_tmp_path")
REAL = RELEASED / "version_0_4_0/real-search"
FAILED_RUN = "trial-2-seed-3"


def copy(source: Path) -> Path:
    return Path(shutil.copytree(source, "results/explore/it"))


def search_with_a_run() -> Path:
    """Returns the search of real nodes, with a stored run for its failure."""
    search = copy(REAL)
    run = RunFolder(Path(shutil.copytree(RELEASED / "version_0_4_0/runs/invalid", search / "runs" / FAILED_RUN)))
    verdict = run.verdict()
    claim = {"text": "n3 forgot its vote"}
    run.save_verdict(verdict | {"cause": verdict["cause"] | claim | {"claims": [claim]}})
    *passed, failed = open_search(search).journal.read()
    failed = msgspec.structs.replace(failed, failures=failures_in(run.stored_verdict()))
    (search / "trials.jsonl").write_bytes(b"".join(map(RUN_LINES.encode, [*passed, failed])))
    return search


@pytest.mark.parametrize(
    "file", sorted(RELEASED.glob("*/*/explore.json")), ids=lambda file: "/".join(file.parts[-3:-1])
)
def test_report_renders_a_stored_search(file, capsys):
    runs = len((copy(file.parent) / "trials.jsonl").read_text().splitlines())
    assert command("report", "it") == 0
    assert Path(capsys.readouterr().out.strip()).read_text().count("<tr><td>") == runs


def test_the_page_has_the_failure_with_its_cause_and_keeps_the_warnings():
    store = open_search(search_with_a_run())
    write_search_page(store, ["no <b>snapshot</b>"])
    page = write_search_page(store).read_text()
    for text in (
        "<b>Cause.</b> n3 forgot its vote",
        f'href="runs/{FAILED_RUN}/report.html"',
        "no &lt;b&gt;snapshot",
        "snapshot_count=20",
    ):
        assert text in page
    assert "<a " not in render_search_page(store, run_page=None)


def test_runs_lists_what_a_search_has_kept(capsys):
    search_with_a_run()
    assert command("runs") == 0
    out = capsys.readouterr().out
    assert (FAILED_RUN in out, "There are no runs" in out) == (True, False)


def test_serve_links_from_the_list_to_the_failing_run():
    search_with_a_run()
    Path("results/nights/one").mkdir(parents=True)
    Path("results/nights/one/cell.html").write_text("stored")
    with served(Path("results/runs").resolve()) as server:
        assert all(text in server.get("/searches/").text for text in ('href="it/"', "etcd, ", "Vote persistence"))
        RunStore(Path("results/runs").resolve(), Path("results/nights").resolve())._update()
        assert f'href="./searches/it/runs/{FAILED_RUN}/"'.replace("./", "") in server.get("/").text.replace("./", "")
        assert f'href="runs/{FAILED_RUN}/"' in server.get("/searches/it/").text
        assert server.get(f"/searches/it/runs/{FAILED_RUN}/").status == 200
        assert server.get(f"/compare?run=/it/{FAILED_RUN}&run=/it/{FAILED_RUN}").status == 200
        assert 'href="../searches/it/"' in server.get("/failures/").text
        assert "n3 forgot its vote" in server.get("/failures/").text
        assert server.get("/searches/other/").status == 404
        assert "sandbox" in server.get("/nights/one/cell.html").headers["content-security-policy"]
