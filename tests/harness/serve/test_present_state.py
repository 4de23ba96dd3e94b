"""Pages show the present state of the results, in a real browser."""

from __future__ import annotations

import json
from pathlib import Path
from threading import Event
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from raftstorm.harness.control_socket.server import ControlServer
from raftstorm.results.index import update
from tests.harness.serve.serving import Served, served
from tests.results.fake_runs import make
from tests.results.test_index import STALE, write

pytestmark = pytest.mark.heavy

SPY = """() => {
    window.drawn = {};
    for (const kind of ["spans", "curves"]) {
        const create = Tracks[kind];
        Tracks[kind] = (name, items, more) => (drawn[name] = { items, track: create(name, items, more) }).track;
    }
}"""


def test_the_list_catches_up_by_itself(page: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    may_read, read_entry = Event(), update.read_entry
    monkeypatch.setattr(update, "read_entry", lambda folder: may_read.wait(120) and read_entry(folder))
    monkeypatch.setattr("raftstorm.harness.serve.run_store.REFRESH_INTERVAL_S", 0)
    page.add_init_script("const later = setTimeout; setTimeout = (call, ms) => later(call, ms / 20)")
    with served(tmp_path) as server:
        page.goto(server.url)
        expect(page.locator("h1")).to_contain_text("There are no runs")
        write(tmp_path, "first", 1, [STALE])
        expect(page.locator("#catching-up")).to_contain_text("Catching up")
        assert "Nothing has failed" not in server.get("/failures/").text
        may_read.set()
        expect(page.locator(".runs .name a")).to_have_text(["first"])
        expect(page.locator("#catching-up")).to_be_empty()
        page.wait_for_load_state()  # the page has reloaded, and its filter needs a script
        page.fill("[name=text]", "seed 502")
        write(tmp_path, "second", 2, [])
        expect(page.locator(".runs .name a")).to_have_text(["second"])
        page.close()


def test_a_late_visitor_sees_the_last_hour(page: Page, tmp_path: Path) -> None:
    def status(at_s: int) -> dict[str, Any]:
        seconds = [{"at_s": each, "ok": 5, "failed": 0} for each in range(max(0, at_s - 60), at_s)]
        counts = {"ok": 1, "not_ok": 0, "waiting": 0}
        nodes = [{"name": "n1", "role": "leader", "term": 1}]
        return {"event": "status", "status": {"at_s": at_s, "nodes": nodes, "faults": [], "seconds": seconds, **counts}}

    run = make(tmp_path / "now", operations=20)
    (run / "verdict.json").unlink()
    with served(tmp_path) as server, ControlServer(run) as control:
        for at_s in range(0, 4000, 10):
            control.publish(status(at_s))
            if at_s in (100, 1000):
                fault = {"event": "fault", "fault": f"h{at_s}", "kind": "kill", "text": "n1 killed", "outcome": "ok"}
                control.publish(fault | {"action": "begin", "at_s": at_s})
                control.publish(fault | {"action": "end", "at_s": at_s + 0.5})
        page.goto(f"{server.url}runs/now/")
        expect(page.locator("#now")).to_contain_text("3990.0 s")
        page.evaluate(SPY)
        control.publish(status(4000))
        expect(page.locator("#now")).to_contain_text("4000.0 s")
        assert page.evaluate("drawn.faults.items.map((each) => [each.from / 1e6, each.to / 1e6])") == [[1000, 1000.5]]
        assert page.evaluate("drawn['ops/s'].items[0].times") == [second * 1e6 for second in range(400, 4001)]
        page.click("text=Report of the run so far")
        expect(page.locator("h1")).to_contain_text("Running")
        assert "ended" not in page.inner_text("#verdict")


def test_page_down_scrolls_a_new_page(page: Page, server: Served) -> None:
    page.goto(f"{server.url}runs/stale/")
    page.set_viewport_size({"width": 1440, "height": 700})
    panels = page.frame_locator("#report").locator("#panels")
    expect(panels).to_have_js_property("scrollTop", 0)
    page.keyboard.press("PageDown")
    expect(panels).not_to_have_js_property("scrollTop", 0)


def test_compare_draws_every_overlapping_fault(page: Page, server: Served) -> None:
    runs = json.loads(server.get("/compare/courses?run=stale&run=stale").text)
    for run, count in zip(runs, (1, 9), strict=True):
        run["faults"] = run["faults"][:1] * count
    page.route("**/courses*", lambda route: route.fulfill(json=runs))
    page.goto(f"{server.url}compare?run=stale&run=stale")
    page.evaluate(SPY)
    page.click("#from-begin")
    assert page.evaluate("drawn['faults 2'].track.height / drawn['faults 1'].track.height") == 9


def test_an_unknown_run_leads_with_its_reason(page: Page, tmp_path: Path) -> None:
    checkers = [{"checker": "faults", "verdict": "unknown", "reason": "no kill was started"}]
    verdict = {"verdict": "unknown", "operations": {"total": 20}, "checkers": checkers}
    (make(tmp_path / "short", operations=20) / "verdict.json").write_text(json.dumps(verdict))
    with served(tmp_path) as server:
        page.goto(server.url)
        expect(page.locator(".what")).to_contain_text("no kill was started")
        page.goto(f"{server.url}runs/short/report.html?alone")
        expect(page.locator(".banner .sentence").first).to_have_text("Why: no kill was started (faults)")
