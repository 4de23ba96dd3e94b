"""The report in a browser. Any script error or request to another host fails a test (see tests/browser.py)."""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Browser, Page

from raftstorm.harness.checking.history_file import CheckOptions, check_file
from raftstorm.results.views.report import render, render_history
from tests.browser import opened
from tests.released.archives import RELEASED
from tests.results.fake_runs import NODES, make, write_hostile
from tests.results.report.fake_messages import write_messages
from tests.sampling import sizes


def small(path: Path) -> Path:
    return make(path, operations=300, seconds=20, stale=True)


def nothing(path: Path) -> Path:
    path.mkdir()
    return path


@pytest.fixture(scope="module")
def report(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The URL of a report with a stale read."""
    folder = make(tmp_path_factory.mktemp("runs") / "stale", operations=2000, seconds=30, stale=True)
    write_messages(folder, 5000, NODES)
    return render(folder).as_uri()


def chosen(page: Page) -> list[dict[str, str]]:
    """Returns the fields of each operation whose details are shown."""
    script = """all => all.map(one => Object.fromEntries(
        [...one.children].map(field => [...field.children].map(part => part.textContent))
    ))"""
    found: list[dict[str, str]] = page.eval_on_selector_all("#chosen dl", script)
    return found


def shown_s(page: Page) -> list[float]:
    """Returns the time range that the timeline shows."""
    found: list[float] = page.evaluate("[Explorer.axis.from / 1e6, Explorer.axis.to / 1e6]")
    return found


def drawn(page: Page) -> int:
    """Counts the distinct colours on the timeline."""
    script = """() => {
        const canvas = document.querySelector("#timeline canvas");
        const {data} = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
        return new Set(new Uint32Array(data.buffer)).size;
    }"""
    found: int = page.evaluate(script)
    return found


@pytest.mark.parametrize("folder", [small, write_hostile, nothing])
@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_it_opens_without_errors(tmp_path: Path, folder: Callable[[Path], Path], scheme: str, browser: Browser) -> None:
    with opened(browser, color_scheme=scheme) as page:
        page.goto(render(folder(tmp_path / "run")).as_uri())
        assert drawn(page) > 3


def test_a_link_leads_to_a_moment_and_an_operation(report: str, page: Page) -> None:
    page.goto(report)
    index = page.evaluate("Explorer.history.index[Explorer.history.anomalous[2]]")
    page.goto("about:blank")
    page.goto(f"{report}#t=6.20-6.40&op={index}&q=key:r0")
    assert shown_s(page) == pytest.approx([6.2, 6.4])
    assert [(one["operation"], one["key"]) for one in chosen(page)] == [("read → 100041", "r0")]
    assert page.input_value("#search") == "key:r0"
    details = page.locator("#chosen").bounding_box()
    assert details is not None
    assert 0 < details["y"] < details["y"] + details["height"] <= 720


def test_the_url_follows_the_view(report: str, browser: Browser) -> None:
    with opened(browser, permissions=["clipboard-read", "clipboard-write"]) as page:
        page.goto(report)
        page.fill("#search", "key:r0 took:>2")
        page.press("#search", "Enter")
        page.click("#link")
        link = page.evaluate("navigator.clipboard.readText()")
        assert re.search(r"#t=[\d.]+-[\d.]+&op=\d+&q=key:r0%20took:%3E2$", link)
        seen = shown_s(page), chosen(page)
        page.goto("about:blank")
        page.goto(link)
        assert shown_s(page) == pytest.approx(seen[0], abs=0.02)
        assert chosen(page) == seen[1]


def test_a_stale_read_is_found_by_typing(report: str, page: Page) -> None:
    page.goto(report)
    page.locator("#search").press_sequentially("stale read")
    page.get_by_text("1 found").wait_for()
    page.keyboard.press("Enter")
    assert [one["operation"] for one in chosen(page)] == ["read → 100041"]
    assert chosen(page)[0]["anomaly"] == "1: stale-read"


def test_keys_move_the_timeline(report: str, page: Page) -> None:
    page.goto(report)
    page.focus("#timeline canvas")
    everything = shown_s(page)
    page.keyboard.press("n")
    assert [one["operation"] for one in chosen(page)] == ["write 100041"]
    near = shown_s(page)
    page.keyboard.press("ArrowRight")
    assert shown_s(page)[0] > near[0]
    page.keyboard.press("Home")
    assert shown_s(page) == everything


@pytest.mark.heavy
@sizes("operations", 2_000, slow=100_000)
def test_a_long_history_can_be_searched(operations: int, tmp_path: Path, page: Page) -> None:
    folder = make(tmp_path / "run", operations=operations, seconds=300, concurrency=20, stale=True)
    page.goto(render(folder).as_uri())
    assert page.evaluate("Explorer.history.count") == operations + 3
    page.fill("#search", "r0 100041")
    page.get_by_text("2 found").wait_for()


@pytest.mark.parametrize(("width", "height"), [(1440, 900), (1280, 800)])
def test_the_verdict_the_timeline_and_the_logs_share_the_first_screen(
    report: str, browser: Browser, width: int, height: int
) -> None:
    with opened(browser, viewport={"width": width, "height": height}) as page:
        page.goto(report)
        for part in (".headline", ".cause", "#command", "#finding .drawing", "#history", "#log-lines"):
            box = page.locator(part).first.bounding_box()
            assert box is not None
            assert box["y"] + box["height"] <= height, part
        size = page.evaluate("[document.documentElement.scrollWidth, document.documentElement.scrollHeight]")
        assert size == [width, height]


def test_each_panel_is_a_click_away(report: str, page: Page) -> None:
    page.goto(report)
    for tab in page.locator("nav a:visible").all():
        tab.click()
        shown = page.locator(".panel:visible").evaluate_all("all => all.map(one => '#' + one.id)")
        assert shown == [tab.get_attribute("href")]
    page.goto(f"{report}#anomaly-1")
    assert page.locator("#anomaly-1").is_visible()


def test_selecting_an_operation_selects_it_everywhere(report: str, page: Page) -> None:
    page.goto(report)
    page.locator("#finding .bar.main").first.click()
    assert [one["operation"] for one in chosen(page)] == ["write 100041"]
    assert page.locator(".moment-cursor").is_visible()
    assert "write 100041" in page.locator("#log-lines .mark").first.inner_text()
    assert page.locator("#anomalies tr.selected code").all_text_contents() == ["write 100041"]


def test_steps_and_the_timeline_select_each_other(tmp_path: Path, page: Page) -> None:
    released = RELEASED / "version_0_15_0/runs/members-violated"
    page.goto(render(shutil.copytree(released, tmp_path / "run")).as_uri())
    page.click("nav a[href='#scenarios']")
    assert "violation" in page.inner_text("#scenarios tr.selected")
    page.locator("#scenarios tr", has_text="stop n2").click()
    assert page.evaluate("Explorer.moment()") / 1e6 == pytest.approx(3.385, abs=0.001)
    assert "stop n2" in page.inner_text("#log-lines .mark")
    page.fill("#search", "f:write time:>4")
    page.press("#search", "Enter")
    assert float(page.inner_text("#scenarios tr.selected td").split()[0]) > 3.4


def test_the_longest_valid_order_ends_at_the_stale_read(tmp_path: Path, page: Page) -> None:
    history = tmp_path / "ops.csv"
    rows = ["0,put,a,p,ok,700,720", "0,put,a,q,ok,730,750", "1,get,a,p,ok,755,770"]
    history.write_text("\n".join(["client,op,key,value,status,start_ns,end_ns", *rows]))
    verdict, parsed = check_file(str(history), history.read_bytes(), CheckOptions())
    page.goto(render_history(tmp_path / "report.html", verdict, parsed).as_uri())
    page.click("nav a[href='#order']")
    cells = [row.locator("td").all_inner_texts() for row in page.locator("#order tbody tr").all()]
    assert [(row[0], row[-2], row[-1]) for row in cells] == [
        ("1", "0.000000720 s", '"p"'),
        ("2", "0.000000750 s", '"q"'),
        ("✗", "0.000000770 s", 'cannot follow in the state "q"'),
    ]


def test_a_phone_shows_it_without_scrolling_sideways(report: str, browser: Browser) -> None:
    with opened(browser, viewport={"width": 390, "height": 800}, is_mobile=True, has_touch=True) as page:
        page.goto(report)
        assert page.evaluate("document.documentElement.scrollWidth") <= 390
        steps = page.locator("#finding .steps [data-jump]")
        assert [step.inner_text().split(" r0")[0] for step in steps.all() if step.is_visible()] == [
            "1 process 900: write 100041",
            "2 process 901: write 100052",
            "3 process 902: read → 100041",
        ]
        assert steps.evaluate_all("all => all.every(one => one.lastChild.getBoundingClientRect().right <= 390)")
        for selector in (".checkers td", ".histogram i"):
            rights = page.locator(selector).evaluate_all("all => all.map(one => one.getBoundingClientRect().right)")
            assert 0 < max(rights) <= 390, selector
        assert drawn(page) > 3


def test_it_prints_on_a_few_pages_with_its_timeline(report: str, browser: Browser) -> None:
    with opened(browser, color_scheme="dark") as page:
        page.goto(report)
        width = "document.querySelector('#timeline').clientWidth"
        page.evaluate(f"addEventListener('beforeprint', () => {{ window.printed = {width}; }})")
        assert len(re.findall(rb"/Type /Page\b", page.pdf(format="A4"))) <= 5
        assert page.evaluate("printed") == 700


def test_a_few_tab_stops_lead_through_the_page(report: str, page: Page) -> None:
    page.goto(report)
    page.keyboard.press("Tab")
    stops = 1
    while page.evaluate("document.activeElement.id") != "timeline-canvas" and stops < 40:
        page.keyboard.press("Tab")
        stops += 1
    assert stops < 40
    every = "a[href], button, input, select, summary, [tabindex]"
    count = "all => all.filter(one => one.tabIndex >= 0 && one.checkVisibility()).length"
    assert page.eval_on_selector_all(every, count) < 80


def test_messages_are_drawn(report: str, page: Page) -> None:
    page.goto(f"{report}#messages")
    diagram = page.locator("#message-diagram")
    assert diagram.locator(".name").all_text_contents() == NODES
    for part in (".arrow.m-0", ".cross", ".role.leader"):
        assert diagram.locator(part).count()
    assert page.locator("#message-legend li").all_inner_texts()[:2] == ["AppendEntries", "AppendReply"]


def test_messages_and_timeline_move_together(report: str, page: Page) -> None:
    page.goto(f"{report}#messages")
    view = "[MessageDiagram.view.from / 1e6, MessageDiagram.view.to / 1e6]"
    first = page.evaluate(view)
    page.evaluate("Explorer.axis.show(6.2e6, 6.4e6)")
    assert page.evaluate(view) == [6.2, 6.4] != first
    page.press("#message-diagram", "ArrowRight")
    assert shown_s(page) == page.evaluate(view) == pytest.approx([6.23, 6.43])
    page.press("#timeline canvas", "Home")
    assert page.evaluate(view) == pytest.approx([6.23, 6.43]), "a whole run has too many messages to show"


def test_hostile_values_stay_text(tmp_path: Path, page: Page) -> None:
    page.goto(render(write_hostile(tmp_path / "run")).as_uri())
    page.fill("#search", "k")
    page.press("#search", "Enter")
    page.click("#match-details summary")
    assert chosen(page)
    page.locator("#log-lines li", has_text="onerror").last.click()
    assert "<script>alert(1)</script>" in page.inner_text("#log-lines .open")
    images: list[Any] = page.query_selector_all("img, main script")
    assert images == []
