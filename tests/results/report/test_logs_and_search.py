"""The log panel and the search in a browser, on a run whose n2 had its clock set back by 100 s."""

import json
import re

import pytest

from raftstorm.results.views.report import render
from tests.browser import opened
from tests.results.fake_runs import make
from tests.results.test_logs import stamped

SKEWED_S = (4.4, 8.0)


@pytest.fixture(scope="module")
def report(tmp_path_factory):
    folder = make(tmp_path_factory.mktemp("runs") / "stale", operations=1500, seconds=20, stale=True)
    history = folder / "history.jsonl"
    text = history.read_text().replace('{"n2":"+200 ms"}', '["n2"],"offset_s":-100')
    history.write_text(text.replace('{"n1":"±100 ms","n4":"±100 ms"}', '["n3"]'))
    times = [tenth / 10 + 0.03 for tenth in range(200) if tenth not in (44, 80)]
    logs = {
        "n1/node.log": [stamped(time, f"\x1b[32mtick\x1b[0m {time:.2f}") for time in times],
        "n2/node.log": [stamped(time - 100 * (SKEWED_S[0] < time < SKEWED_S[1]), f"tock {time:.2f}") for time in times],
        "n3/node.log": ["no timestamps here"],
        "n4/node.log": [stamped(4.301, "ERROR lost the lock"), "  at Main.run"],
        "n5/node.log": [json.dumps({"ts": stamped(12, "").strip(), "msg": "elected", "id": 2**60 + 1})],
        "sentinel/service.log": ["1:X 14 Nov 2023 22:13:24.400 # +switch-master main"],
    }
    for name, lines in logs.items():
        (folder / "nodes" / name).parent.mkdir(exist_ok=True)
        (folder / "nodes" / name).write_text("".join(f"{line}\n" for line in lines))
    return render(folder).as_uri()


@pytest.fixture(scope="module")
def shared_page(browser, report):
    with opened(browser, viewport={"width": 1280, "height": 800}) as page:
        page.goto(report)
        yield page


def in_view(page):
    """Returns the cells of the rows that the panel shows without scrolling, once it has followed the timeline."""
    return page.evaluate("""async () => {
        await new Promise(requestAnimationFrame);
        const list = document.getElementById("log-lines"), top = list.scrollTop;
        const rows = [...list.children].filter(row => row.offsetTop >= top && row.offsetTop < top + list.clientHeight);
        return rows.map(row => [...row.children].map(cell => cell.textContent));
    }""")


def search(page, query):
    """Returns the number of matching operations, and the notes below the search box."""
    page.fill("#search", query)
    page.press("#search", "Enter")
    count = page.inner_text("#matches").removesuffix(" found").split()[-1]
    return int(count), page.inner_text("#search-notes")


def counts(page, queries):
    script = """queries => Object.fromEntries(queries.map(query => {
        const { fits } = Search.over(Explorer.history)(query);
        return [query, Explorer.history.call.filter((_, i) => fits(i)).length];
    }))"""
    return page.evaluate(script, queries)


def test_selecting_a_log_line_selects_its_moment(report, page):
    page.goto(f"{report}#t=0.0-0.1")
    line = page.locator("#log-lines li[data-line]").nth(40)
    logged_s = float(line.locator("time").inner_text())
    line.click()
    assert page.evaluate("Explorer.moment()") / 1e6 == pytest.approx(logged_s, abs=0.01)
    begin_s, end_s = page.evaluate("[Explorer.axis.from / 1e6, Explorer.axis.to / 1e6]")
    assert 0.1 < begin_s <= logged_s <= end_s
    assert page.locator(".moment-cursor").is_visible()


def test_the_panel_is_beside_the_timeline_and_follows_the_selection(report, page):
    page.goto(report)
    timeline, logs = (page.locator(name).bounding_box() for name in ("#timeline", "#logs"))
    assert timeline["x"] >= logs["x"] + logs["width"]
    page.set_viewport_size({"width": 1280, "height": 1600})
    assert ["3.100", "invoked: p900 on n3 r0 write 100041"] in in_view(page), "it opens at the anomaly"
    search(page, "stale read")
    assert in_view(page)[3:11] == [
        ["4.300", "invoked: p902 on n1 r0 read → 100041"],
        ["4.301", "n4", "ERROR lost the lock"],
        ["–", "n4", "  at Main.run"],
        ["4.302", "completed: p902 on n1 r0 read → 100041"],
        ["4.330", "n1", "tick 4.33"],
        ["4.330", "n2", "tock 4.33"],
        ["4.400", "sentinel", "# +switch-master main"],
        ["4.530", "n1", "tick 4.53"],
    ]
    assert page.locator("#log-lines .selected").count() == 2
    page.evaluate("Explorer.axis.show(6e6, 7e6)")
    assert in_view(page)[:2] == [["6.030", "n1", "tick 6.03"], ["6.030", "n2", "tock 6.03"]], "despite n2's skew"
    assert "n2: the times are corrected" in page.inner_text("#logs")


def test_links_filters_and_scrolling(report, page):
    page.goto(f"{report}#t=11.9-12.1&log=n5:1")
    assert ["12.000", "n5", f"elected id={2**60 + 1}"] in in_view(page)
    page.click("#log-lines .selected")
    assert "Line 1 of nodes/n5/node.log" in page.inner_text("#log-lines .open")
    assert page.locator("#log-lines li").count() <= 200
    while (last := in_view(page)[-1]) != ["–", "n3", "no timestamps here"]:
        page.eval_on_selector(
            "#log-lines", "list => { list.scrollTop += 1e5; list.dispatchEvent(new Event('scroll')); }"
        )
        assert in_view(page)[-1] != last
    assert "n3: no timestamp could be placed in the run" in page.inner_text("#logs")
    page.check("#log-warnings")
    assert in_view(page) == [["4.301", "n4", "ERROR lost the lock"]]
    assert search(page, "switch-master")[0] == 0
    page.get_by_role("button", name="1 log line").click()
    assert in_view(page) == [["4.400", "sentinel", "# +switch-master main"]]


@pytest.mark.parametrize(
    ("queries", "count"),
    [
        (["stale read", "Stale READ", "p902", "process 902", "process:p902", "read -> 100041"], 1),
        (["Stale read on r0", "write of 100041", "wrote 100041 to r0"], 1),
        (["read 902", "-failed"], 0),
        (["stale-read", '"stale read"', "anomaly 1", "anomaly:stale"], 3),
        (["4.300 s p902", "log index 811 n1 100041", "p902 partition", "p902 fault #1", "p902 leader term 3"], 1),
        (["p902 fault #3", "p902 f1", "p902 follower", "p90", "constructor"], 0),
    ],
)
def test_queries(shared_page, queries, count):
    assert counts(shared_page, queries) == dict.fromkeys(queries, count)


@pytest.mark.parametrize(
    ("outcome", "queries"),
    [(1, ["outcome:failed", "outcome:fail"]), (2, ["outcome:unknown", "indeterminate", "outcome:info", "may have"])],
)
def test_outcomes(shared_page, outcome, queries):
    count = shared_page.evaluate(f"Explorer.history.outcome.filter(one => Math.min(one, 2) === {outcome}).length")
    assert count
    assert counts(shared_page, queries) == dict.fromkeys(queries, count)


def test_every_detail_of_an_operation_finds_it(shared_page):
    missed = shared_page.evaluate("""() => {
        const H = Explorer.history, parse = Search.over(H), samples = new Map();
        for (let i = 0; i < H.count; i++) samples.set(`${H.tone(i)} ${H.word("f", i)} ${H.isAnomalous[i]}`, i);
        const texts = (i) => H.describe(i).map(([, text]) => `${text}`);
        return [...samples.values()].flatMap(i => texts(i).filter(text => !parse(text).fits(i) || parse(text).problem));
    }""")
    assert missed == []


def test_mistakes_are_flagged_and_other_text_is_found(shared_page):
    assert search(shared_page, "nod:n1")[1].startswith('Unknown field "nod". The fields are f, key, node')
    assert shared_page.get_attribute("#search", "aria-invalid") == "true"
    assert search(shared_page, "outcome:good") == (0, '"outcome:" takes ok, failed or indeterminate.')
    assert search(shared_page, "took:slow")[1].startswith('"took:" takes milliseconds')
    assert search(shared_page, "node:n9") == (0, "This run has no node:n9. It has n1, n2, n3, n4, n5.")
    for query in ("phase:heeling", "role:primary", "f:reed", "fault:partiton", "-failed"):
        assert search(shared_page, query)[1].startswith(("This run has no", "A search cannot exclude"))
    assert search(shared_page, "node:n1 phase:healing role:leader fault:1 f:wrote")[1] == ""
    search(shared_page, "election-safety")
    assert shared_page.get_attribute("#search", "aria-invalid") is None
    shared_page.get_by_role("button", name="1 other place").click()
    assert shared_page.locator(".visited").is_visible()


def test_enter_right_after_typing_searches_for_the_new_query(shared_page):
    assert search(shared_page, "anomaly 1")[0] == 3
    shared_page.eval_on_selector(
        "#search",
        """box => {
            box.value = "p902";
            box.dispatchEvent(new Event("input"));
            box.dispatchEvent(new KeyboardEvent("keydown", { key: "Enter" }));
        }""",
    )
    assert shared_page.inner_text("#matches") == "1 of 1"


def test_a_fault_is_selected_on_the_timeline_and_not_named_like_a_key(shared_page):
    shared_page.fill("#search", "")
    shared_page.evaluate("Explorer.axis.show(3e6, 6e6); Explorer.timeline.draw()")
    shared_page.click("#timeline canvas", position={"x": 250, "y": 70})
    assert shared_page.inner_text("#chosen").startswith("#1 partition n1")
    assert ["3.200", "injecting #1 partition n1 | n2 n3 n4 n5"] in in_view(shared_page)
    shared_page.get_by_role("button", name="Show evidence").click()
    assert shared_page.locator("#fault-0 .evidence").first.is_visible()
    assert not re.search(r"\bf\d", shared_page.text_content("main"))


def test_the_panel_opens_with_the_lines_that_name_the_anomalys_key(tmp_path, page):
    folder = make(tmp_path / "stale", operations=300, seconds=20, stale=True)
    (folder / "nodes/n1/node.log").write_text("".join(f"{stamped(3.2, f'put {key}')}\n" for key in ("r0", "r01")))
    page.goto(render(folder).as_uri())
    assert page.locator("#log-lines [data-line] span").all_inner_texts() == ["put r0"]
    page.get_by_label("only r0").uncheck()
    assert "put r01" in page.inner_text("#log-lines")
