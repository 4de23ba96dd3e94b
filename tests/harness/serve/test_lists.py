"""A list of scenarios that several clusters have played, each of which is a run in its parts/."""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from raftstorm.results.storage.comments import add_comment, remove_unless_commented
from tests.harness.serve.serving import served
from tests.results.test_index import write


def write_list(root: Path) -> tuple[Path, Path]:
    whole = write(root, "list", 1, [])
    return whole, write(whole / "parts", "1", 1, [])


def write_report(folder: Path, links: dict[str, str]) -> None:
    body = "".join(f'<p><a href="{target}">{text}</a></p>' for text, target in links.items())
    (folder / "report.html").write_text(f"<!doctype html><html><head></head><body>{body}</body></html>")


def test_a_part_can_be_compared_from_its_page(tmp_path: Path) -> None:
    write_list(tmp_path)
    write(tmp_path, "other", 2, [])
    with served(tmp_path) as server:
        [location] = re.findall(r'<input type="checkbox" value="([^"]*)"', server.get("/runs/list/parts/1/").text)
        comparison = server.get(f"/compare?run={location}&run=other")
    assert comparison.status == 200
    assert 'href="runs/list/parts/1/"' in comparison.text


def test_a_list_is_running_for_as_long_as_a_part_is(tmp_path: Path) -> None:
    whole, part = write_list(tmp_path)
    for folder in (whole, part):
        (folder / "verdict.json").unlink()
    os.utime(whole / "run.json", (0, 0))
    with served(tmp_path) as server:
        assert ">running<" in server.get("/").text
        os.utime(part / "run.json", (0, 0))
        assert ">running<" not in server.get("/").text


def test_a_comment_on_a_part_finds_its_list(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftstorm.results.index.update.SETTLED_NS", 0)
    monkeypatch.setattr("raftstorm.harness.serve.run_store.REFRESH_INTERVAL_S", 0)
    monkeypatch.setattr("raftstorm.harness.serve.run_store.UPDATE_TIMEOUT_S", 60)
    write_list(tmp_path)
    with served(tmp_path) as server:
        assert "runs/list/" not in server.get("/?text=suspicious").text
        server.post("/runs/list/parts/1/comments", {"text": "A suspicious vote."})
        assert "runs/list/" in server.get("/?text=suspicious").text
        assert 'href="parts/1/"' in server.get("/runs/list/").text


def test_a_comment_on_a_part_keeps_the_whole_list(tmp_path: Path) -> None:
    whole, part = write_list(tmp_path)
    other_part = write(whole / "parts", "2", 2, [])
    other_run = write(tmp_path, "other", 3, [])
    add_comment(part, "A suspicious vote.")
    remove_unless_commented(tmp_path)
    assert other_part.exists()
    assert not other_run.exists()


@pytest.mark.heavy
def test_the_links_of_its_reports_work_with_a_token(page: Page, tmp_path: Path) -> None:
    """A request from the sandboxed frame carries no cookie."""
    whole, part = write_list(tmp_path)
    write_report(whole, {"the cluster": "parts/1/report.html#t=4-5"})
    write_report(part, {"the list": "../../report.html", "the stacks": "nodes/n1/stacks.log"})
    (part / "nodes" / "n1").mkdir(parents=True)
    (part / "nodes" / "n1" / "stacks.log").write_text("waiting for a lock")
    with served(tmp_path, token="secret") as server:
        page.goto(f"{server.url}runs/list/?token=secret")
        report = page.frame_locator("#report")
        report.get_by_text("the cluster").click()
        expect(page).to_have_url(f"{server.url}runs/list/parts/1/#t=4-5")
        report.get_by_text("the list").click()
        expect(page).to_have_url(f"{server.url}runs/list/")
        report.get_by_text("the cluster").click()
        report.get_by_text("the stacks").click()
        expect(page.locator("body")).to_have_text("waiting for a lock")


@pytest.mark.heavy
def test_a_report_cannot_lead_its_page_elsewhere(page: Page, tmp_path: Path) -> None:
    whole, _ = write_list(tmp_path)
    write_report(whole, {"the cluster": "parts/1/report.html"})
    with served(tmp_path) as server:
        page.goto(f"{server.url}runs/list/")
        link = page.frame_locator("#report").get_by_text("the cluster")
        link.evaluate("""() => {
            for (const follow of ["/failures/", "parts/../report.html", "../../nodes/n1/a.log"]) {
                parent.postMessage({ follow }, "*");
            }
            parent.postMessage({ shows: "#t=1-2" }, "*");
        }""")
        expect(page).to_have_url(f"{server.url}runs/list/#t=1-2")
