"""Searching, reading, commenting and comparing in a real browser."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from raftstorm.harness.control_socket.server import ControlServer
from raftstorm.results.nightly.outputs import write_outputs
from raftstorm.results.storage.comments import read_comments
from tests.browser import opened, steady
from tests.end_to_end.processes import wait
from tests.harness.serve.serving import Served, served
from tests.results.fake_runs import make
from tests.results.nightly import fake_results
from tests.results.nightly.fake_results import write_nightly
from tests.results.test_index import STALE, write

pytestmark = pytest.mark.heavy

REPORT = """<!doctype html><html><head><meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
</head><body><h1>Invalid</h1></body></html>"""
"""A report whose policy blocks all scripts. The bridge script must still run."""


def test_a_stale_read_is_found_by_typing(page: Page, server: Served) -> None:
    page.goto(server.url)
    expect(page.locator(".runs .name a")).to_have_count(4)
    page.keyboard.type("stale re")  # the search has the focus
    expect(page.locator(".runs .name a")).to_have_text(["rival", "stale"])
    page.select_option("[name=backend]", "sim")
    expect(page.locator(".runs .name a")).to_have_text(["rival"])
    assert page.url == f"{server.url}?text=stale+re&backend=sim"
    page.reload()
    expect(page.locator(".runs .name a")).to_have_text(["rival"])
    assert page.input_value("[name=text]") == "stale re"


def test_runs_are_found_though_a_request_is_lost(page: Page, server: Served) -> None:
    """Browsers drop requests when the network changes."""
    page.goto(server.url)
    page.evaluate("""() => {
        const ask = window.fetch;
        window.fetch = () => { window.fetch = ask; return Promise.reject(new TypeError("Failed to fetch")); };
    }""")
    page.fill("[name=text]", "stale")
    expect(page.locator(".runs .name a")).to_have_text(["rival", "stale"])


def test_reconnecting_does_not_duplicate_events(page: Page, tmp_path: Path) -> None:
    connected: list[str] = []

    def send_events(route: Route) -> None:
        connected.append(route.request.url)
        stream = 'retry: 10\n\ndata: {"event": "leader", "at_s": 1, "text": "n1 leads term 1"}\n\n'
        route.fulfill(content_type="text/event-stream", body=stream)

    (tmp_path / "now").mkdir()
    (tmp_path / "now" / "run.json").write_text("{}")
    (tmp_path / "now" / "history.jsonl").write_text("")
    page.route("**/events", send_events)
    with served(tmp_path) as server, ControlServer(tmp_path / "now"):
        page.goto(f"{server.url}runs/now/")
        while len(connected) < 3:
            page.wait_for_timeout(20)
        expect(page.locator("#events li")).to_have_count(1)


@pytest.mark.smoke
def test_a_run_is_read_and_commented(browser: Browser, server: Served, runs: Path) -> None:
    (runs / "stale" / "report.html").write_text(REPORT)
    with opened(browser, viewport={"width": 1280, "height": 800}) as page, opened(browser) as colleague:
        page.goto(f"{server.url}runs/stale/")
        report = page.frame_locator("#report")
        expect(report.locator("h1")).to_contain_text("Invalid")
        report.locator("body").evaluate("() => { location.hash = 't=4.0-4.5&op=42' }")
        page.wait_for_url("**/runs/stale/#t=4.0-4.5&op=42")
        page.click("#toggle")
        page.fill("[name=text]", "Here <b>n1</b> was cut off")
        page.fill("[name=by]", "Ann")
        page.click("text=Comment >> nth=-1")
        expect(page.locator(".comment p")).to_have_text("Here <b>n1</b> was cut off")
        (comment,) = read_comments(runs / "stale")
        assert (comment.by, comment.from_s, comment.to_s, comment.operation) == ("Ann", 4.0, 4.5, 42)

        colleague.goto(f"{server.url}runs/stale/")
        colleague.click(".comment a")
        colleague.wait_for_url("**#t=4-4.5&op=42")
        shown = colleague.frame_locator("#report").locator("body")
        colleague.wait_for_function("() => document.getElementById('number').textContent === '1'")
        wait(lambda: shown.evaluate("() => location.hash") == "#t=4-4.5&op=42", "the report shows the comment's view")


def test_two_runs_are_chosen_and_compared(page: Page, server: Served) -> None:
    """The first run stays selected during the search for the second."""
    page.goto(server.url)
    page.check(".pick [value=quiet]")
    expect(page.locator("#compare")).to_be_disabled()
    page.fill("[name=text]", "stale")
    expect(page.locator(".runs .name a")).to_have_text(["rival", "stale"])
    page.goto(f"{server.url}runs/rival/")
    page.check(".pick input")
    page.click("#compare")
    page.wait_for_url("**/compare?run=quiet&run=rival")
    expect(page.locator("tr", has_text="Vote persistence")).to_be_visible()


def test_two_runs_are_aligned_at_a_fault(page: Page, tmp_path: Path) -> None:
    """One of the runs belongs to a nightly result."""
    make(tmp_path / "runs" / "longer", operations=200, seconds=30)
    make(tmp_path / "nights" / "monday" / "failures" / "shorter", operations=200, seconds=20)
    with served(tmp_path / "runs") as server:
        page.goto(f"{server.url}compare?run=longer&run=monday/failures/shorter")
        caption = page.locator("#aligned")
        expect(caption).to_have_text("Aligned at partition. Run 2 is drawn 1.6 s later.")
        page.click("#from-begin")
        expect(caption).to_have_text("Aligned at the start.")
        page.locator("[data-began]").nth(2).click()
        expect(caption).to_have_text("Aligned at kill. Run 2 is drawn 3.5 s later.")
        page.click("thead a >> nth=1")
        page.wait_for_url("**/nights/monday/failures/shorter/")


def test_two_thousand_runs(browser: Browser, tmp_path: Path) -> None:
    """Older runs load on scrolling, and the page fits a phone."""
    for number in range(2000):
        write(tmp_path, f"r{number:04}", 1 + number // 100, [STALE] if number % 400 == 0 else [])
    with served(tmp_path) as server, opened(browser, viewport={"width": 390, "height": 800}) as page:
        page.goto(server.url)
        expect(page.locator(".counts b")).to_have_text("2,000")
        rows = page.locator(".runs tbody tr")
        before = rows.count()
        page.mouse.wheel(0, 1_000_000)
        expect(rows).not_to_have_count(before)
        assert page.evaluate("document.documentElement.scrollWidth") == 390
        page.fill("[name=text]", "stale read 42")
        expect(page.locator(".runs .name a")).to_have_text(["r1600", "r1200", "r0800", "r0400", "r0000"])


def test_a_report_by_itself_leads_to_its_comments(page: Page, server: Served) -> None:
    page.goto(f"{server.url}runs/stale/report.html#t=4-5")
    page.wait_for_url("**/runs/stale/#t=4-5")


PRYING = """<!doctype html><html><head></head><body><script>
const tried = {
  page: () => parent.document.title,
  cookie: () => document.cookie,
  storage: () => localStorage.length,
  request: () => { const ask = new XMLHttpRequest(); ask.open("GET", "/", false); ask.send(); return ask.status; },
};
for (const [name, attempt] of Object.entries(tried)) {
  const line = document.body.appendChild(document.createElement("p"));
  try { line.textContent = `${name}: ${attempt()}`; } catch { line.textContent = `${name}: refused`; }
}
</script></body></html>"""


def test_a_report_reaches_nothing_but_itself(browser: Browser, server: Served, runs: Path) -> None:
    """Uses a separate page, since the blocked attempts log console errors."""
    (runs / "quiet" / "report.html").write_text(PRYING)
    page = browser.new_page()
    steady(page.context)
    page.goto(f"{server.url}runs/quiet/")
    refused = [f"{what}: refused" for what in ("page", "cookie", "storage", "request")]
    expect(page.frame_locator("#report").locator("p")).to_have_text(refused)
    page.close()


def test_the_grid_tells_a_lucky_night_from_a_fix(page: Page, tmp_path: Path) -> None:
    """The third night has too few runs to confirm anything. Another configuration ran before all of them."""
    root, cells = tmp_path / "nights", ["kills"]
    other = write_nightly(root, 1, {}, cells=["other"], runs=2)
    plan = [({}, 10), ({fake_results.STALE: 0.5}, 10), ({}, 1), ({}, 30)]
    folders = [
        write_nightly(root, day, rates, sources=day, cells=cells, runs=runs)
        for day, (rates, runs) in enumerate(plan, 2)
    ]
    for count, folder in enumerate(folders, 1):
        write_outputs(folder, folders[:count], [])
    for folder in (other, *folders):
        (folder / "plan.json").write_text(json.dumps({"file": "weekly.toml" if folder is other else "ci/night.toml"}))
    (tmp_path / "runs").mkdir()
    with served(tmp_path / "runs") as server:
        page.goto(f"{server.url}nights/")
        expect(page.locator(".nights h2")).to_have_text(["night.toml", "weekly.toml"])
        grid = page.locator(".grid").first
        expect(grid.locator(".commits code")).to_have_text(["0000002", "0000003", "0000004", "0000005"])
        failure, cell = grid.locator("tbody tr").all()
        expect(failure.locator("td a")).to_contain_text(["fails", "not confirmed", "gone"])
        expect(cell.locator("td a")).to_contain_text(["✓", "✗", "~", "✓"])
        expect(page.locator(".open-failure")).to_have_count(0)
        shutil.rmtree(folders[-1])
        page.reload()
        expect(page.locator(".open-failure")).to_contain_text("fix not confirmed stale read")
        expect(page.locator(".open-failure code")).to_contain_text("raftstorm run")
