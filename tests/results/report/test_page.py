"""The report is accurate and runs no untrusted code, even for incomplete or malformed run directories."""

from __future__ import annotations

import json
import re
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import pytest

from raftstorm.checkers.history import HistoryError, decode
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.report import render
from raftstorm.results.views.report.anomalies import MAX_LISTED
from raftstorm.results.views.summary import summary
from tests.results.fake_runs import NODES, make, write_hostile, write_json, write_lines

SECTIONS = [
    "verdict",
    "history",
    "availability",
    "faults",
    "logs",
    "experiment",
]


OTHER_LISTS = ("faults", "anomalies", "kinds", "titles", "outcomes", "nodes", "tracks", "phases", "stale")
"""In the data of the timeline, beside the columns."""


class Page(HTMLParser):
    """The parsed page: ids, tags, attributes, scripts and visible text."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.ids: set[str] = set()
        self.attributes: list[tuple[str, str]] = []
        self.scripts: list[str] = []
        self.data: dict[str, str] = {}
        self.text = ""
        self._inside: list[str] = []
        self._data_id: str | None = None
        self.feed(path.read_text("utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self._inside.append(tag)
        self.attributes += [(name, value or "") for name, value in attrs]
        named = dict(attrs)
        if named.get("id"):
            self.ids.add(str(named["id"]))
        if tag == "script" and named.get("type") == "application/json":
            self._data_id = str(named["id"])
        elif tag == "script":
            self._data_id = None
            self.scripts.append("")

    def handle_data(self, data: str) -> None:
        inside = self._inside[-1] if self._inside else ""
        if inside == "script" and self._data_id:
            self.data[self._data_id] = data
        elif inside == "script":
            self.scripts[-1] += data
        elif inside != "style":
            self.text += data

    def handle_endtag(self, tag: str) -> None:
        while self._inside and self._inside.pop() != tag:
            pass

    def json(self, name: str) -> Any:
        return json.loads(self.data[name])


@pytest.fixture(scope="module")
def stale(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return make(tmp_path_factory.mktemp("runs") / "stale", operations=600, seconds=30, stale=True)


@pytest.fixture(scope="module")
def page(stale: Path) -> Page:
    return Page(render(stale))


def test_it_is_one_file_beside_the_history(stale: Path, page: Page) -> None:
    assert render(stale) == stale / "report.html"
    outside = [value for name, value in page.attributes if name in ("src", "href") and not value.startswith("#")]
    assert outside == []


@pytest.mark.parametrize("section", [*SECTIONS, "reads", "anomalies", "anomaly-1"])
def test_every_section_is_there(page: Page, section: str) -> None:
    assert section in page.ids


@pytest.mark.parametrize(
    "words",
    [
        "Invalid",
        "1 of 8 checkers failed.",
        "process 902 read 100041 from r0",
        "raftstorm replay ",
        "#1 partition n",
        "n1 (term 3), n3 (term 4)",
        "Cause: n1 still answered as the leader of term 3 while n3 led term 4",
        "packets_dropped",
        "n1: 1042, n2: 377",
        "no-target: nobody led",
        "Reached: monotonic reads (as guaranteed).",
        "12 of 2,000 reads returned a stale value",
        "Not linearizable, sequential",
        "process 7 read 41 from r0 on n3",
        "≤1 s",
        "Docker 20.10.24",
    ],
)
def test_page_contains(page: Page, words: str) -> None:
    assert words in page.text


def test_the_anomaly_is_drawn_in_order(stale: Path) -> None:
    html = render(stale).read_text("utf-8")
    labels = re.findall(r'<text class="label" x="([\d.]+)"[^>]*>((?:write|read →) 1000\d\d)</text>', html)
    assert [label for _, label in labels] == ["write 100041", "write 100052", "read → 100041"]
    assert sorted(labels, key=lambda label: float(label[0])) == labels


def test_the_columns_are_the_history(stale: Path, page: Page) -> None:
    data = page.json("history-data")
    operations = decode((stale / "history.jsonl").read_bytes()).operations
    columns = [name for name, column in data.items() if isinstance(column, list) and name not in OTHER_LISTS]
    assert {len(data[name]) for name in columns} == {len(operations)} == {data["count"]}
    call = index = 0
    for position, operation in enumerate(operations):
        call, index = call + data["call"][position], index + data["index"][position]
        assert (index, call) == (operation.invoked, operation.invoke.time // 1000)
        assert data["words"]["key"][data["key"][position]] == operation.key
        if operation.completion is not None:
            assert index + data["completed"][position] == operation.completion.index
            assert call + data["took"][position] == operation.completion.time // 1000


def test_level_counterexamples_link_to_the_timeline(page: Page) -> None:
    assert ("data-jump", "3,9") in page.attributes


def test_stale_reads_have_a_histogram(stale: Path) -> None:
    table = render(stale).read_text("utf-8").split('<table class="histogram"')[1].split("</table>")[0]
    bars = re.findall(r'>([^<]+)</th><td><i style="width: ([\d.]+)%"', table)
    assert bars == [("≤2 ms", "80.0"), ("≤1 s", "17.8"), ("more", "8.9")]


def test_leaders_and_clocks_come_from_the_traces(page: Page) -> None:
    data = page.json("history-data")
    assert data["nodes"] == NODES
    leading = [(NODES[node], term) for node, _, _, role, term in data["tracks"][0]["roles"] if role == "leader"]
    assert leading == [("n1", "3"), ("n2", "6"), ("n3", "4"), ("n4", "7")]
    assert max(data["offsets"]["n2"]["values"]) == 200.0


def test_synchronized_clocks_have_no_track(tmp_path: Path) -> None:
    folder = make(tmp_path / "run", operations=20, seconds=5)
    for trace in folder.glob("nodes/*/trace.jsonl"):
        trace.unlink()
    assert Page(render(folder)).json("history-data")["offsets"] == {}  # the monitor saw 0.12 ms


def test_a_fault_is_certain_between_confirmation_and_healing(page: Page) -> None:
    fault = page.json("history-data")["faults"][0]
    requested, begun, ending, ended = (30_000_000 * share // 100 for share in (16, 16, 27, 27))
    assert (fault["from"], fault["sure"], fault["to"]) == (requested, [begun + 60_000, ending], ended + 60_000)


def test_a_valid_run_is_shown_as_valid(tmp_path: Path) -> None:
    page = Page(render(make(tmp_path / "good", operations=200, seconds=20)))
    assert "8 checkers passed, over 200 operations and 7 faults." in page.text
    assert "anomalies" not in page.ids


GONE = {
    "verdict.json": "There is no verdict.json",
    "run.json": "run.json cannot be read",
    "history.jsonl": "There is no history to show",
    "status.jsonl": "There is no status.jsonl",
}


@pytest.mark.heavy
@pytest.mark.parametrize(("name", "note"), GONE.items())
def test_a_missing_file_is_named_and_the_rest_is_shown(tmp_path: Path, name: str, note: str) -> None:
    folder = make(tmp_path / "run", operations=100, seconds=10)
    (folder / name).unlink()
    page = Page(render(folder))
    assert note in page.text
    assert page.ids.issuperset(SECTIONS)


@pytest.mark.heavy
@pytest.mark.parametrize("odd", [None, 5, [1], {"drawn": 7}, {"drawn": {"<b>": ["<i>"]}, "digest": "<u>"}])
def test_a_simulated_run_lists_its_random_parameters(tmp_path: Path, odd: Any) -> None:
    folder = make(tmp_path / "run", operations=50, seconds=10)
    run = json.loads((folder / "run.json").read_text())
    assert "· simulated" not in Page(render(folder)).text
    run["options"]["cluster"] = "sim"
    drawn = {"sync_s": 0.001, "election_timeout_s": 0.15}
    write_json(folder / "run.json", run | {"engine": "simulation", "simulation": {"drawn": drawn, "digest": "abc"}})
    text = Page(render(folder)).text
    for words in (
        "· simulated",
        "Parameters chosen by the seed",
        "election_timeout_s",
        "0.15",
        "digest of the run",
        "abc",
    ):
        assert words in text
    assert "Peer address" not in text  # they have none
    write_json(folder / "run.json", run | {"engine": "simulation", "simulation": odd})
    assert "· simulated" in Page(render(folder)).text


def test_an_empty_folder_has_a_report(tmp_path: Path) -> None:
    page = Page(render(tmp_path))
    assert "Not checked" in page.text
    assert page.json("history-data")["count"] == 0


@pytest.mark.parametrize(
    ("damage", "note"),
    [
        (lambda data: data[:-20], "incomplete"),
        (lambda data: data.replace(b'"index":40,', b'"index":41,'), "up to its first malformed line: line 41"),
        (lambda data: b"\x00\xff\n" + data, "up to its first malformed line: line 1"),
    ],
)
def test_a_damaged_history_is_shown_up_to_the_damage(tmp_path: Path, damage: Any, note: str) -> None:
    folder = make(tmp_path / "run", operations=100, seconds=10)
    history = folder / "history.jsonl"
    history.write_bytes(damage(history.read_bytes()))
    assert note in Page(render(folder)).text


def test_the_history_is_shown_up_to_an_unpaired_event(tmp_path: Path) -> None:
    event = {"time": 0, "process": 1, "f": "read", "value": None}
    write_lines(
        tmp_path / "history.jsonl", [{"index": 0, "type": "invoke", **event}, {"index": 1, "type": "invoke", **event}]
    )
    with pytest.raises(HistoryError):
        _ = decode((tmp_path / "history.jsonl").read_bytes()).operations
    page = Page(render(tmp_path))
    assert "matches no operation: line 2" in page.text
    assert page.json("history-data")["count"] == 1


@pytest.mark.heavy
@pytest.mark.parametrize(
    "content", [b"{", b"[]", b"null", b'{"verdict": 7, "checkers": {"a": 1}, "anomalies": [3, {}]}']
)
@pytest.mark.parametrize("name", ["verdict.json", "run.json"])
def test_malformed_input_is_tolerated(tmp_path: Path, name: str, content: bytes) -> None:
    folder = make(tmp_path / "run", operations=50, seconds=10)
    (folder / name).write_bytes(content)
    assert Page(render(folder)).ids.issuperset(SECTIONS)


def test_hostile_values_stay_text(tmp_path: Path) -> None:
    page = Page(render(write_hostile(tmp_path / "hostile")))
    clean = Page(render(make(tmp_path / "clean", operations=50, seconds=10)))
    assert page.scripts == clean.scripts
    assert not [name for name, _ in page.attributes if name.startswith("on")]
    assert "</script><script>alert(1)" in page.text
    assert "\u202e" not in page.text
    values = page.json("history-data")["value"]
    assert any(str(2**53 + 1) in value.split() for value in values)


def test_only_the_page_s_own_scripts_may_run(page: Page) -> None:
    policy = next(value for name, value in page.attributes if name == "content" and "script-src" in value)
    assert policy.startswith("default-src 'none'; script-src 'sha256-")
    assert policy.count("sha256-") == len(page.scripts)
    assert "unsafe-inline" not in policy.split("style-src")[0]


def test_availability_by_workload_node_and_fault(page: Page) -> None:
    assert "all operations" in page.text
    assert "Recovery time: median" in page.text
    assert "Recovery time: first response" in page.text


@pytest.mark.heavy
@pytest.mark.parametrize("odd", [7, "x", [], {"a": "b"}, [3, {"fault": "f1", "lifted_s": 1, "meanwhile": 3}], None])
@pytest.mark.parametrize("name", ["workloads", "nodes", "width_s", "normal_per_s", "recovery", "recovery_by_kind"])
def test_malformed_availability_is_tolerated(tmp_path: Path, name: str, odd: Any) -> None:
    folder = make(tmp_path / "run", operations=20, seconds=5)
    verdict = json.loads((folder / "verdict.json").read_bytes())
    verdict["checkers"][-1]["details"][name] = odd
    write_json(folder / "verdict.json", verdict)
    assert Page(render(folder)).ids.issuperset(SECTIONS)
    assert summary(decode_verdict(verdict))


def test_every_log_is_embedded(tmp_path: Path) -> None:
    logs = Page(render(make(tmp_path / "run", operations=50, seconds=10))).json("logs-data")
    assert [source["name"] for source in logs["sources"]] == [*NODES, "harness"]
    assert sum(text.endswith("heartbeat 399") for text in logs["text"]) == len(NODES)


@pytest.mark.heavy
def test_a_huge_log_keeps_its_end(tmp_path: Path) -> None:
    log = tmp_path / "nodes" / "n1" / "node.log"
    log.parent.mkdir(parents=True)
    log.write_text("".join(f"line {number}\n" for number in range(60_000)))
    page = Page(render(tmp_path))
    lines = page.json("logs-data")["text"]
    assert lines[-1] == "line 59999"
    assert "line 1700" not in lines
    assert any("are omitted: see nodes/n1/node.log" in line for line in lines)
    assert "n1: too large to include in full" in page.text


def test_two_leaders_are_drawn_from_the_traces(tmp_path: Path) -> None:
    folder = make(tmp_path / "run", operations=50, seconds=10)
    verdict = json.loads((folder / "verdict.json").read_bytes())
    two = {"kind": "two-leaders", "text": "n1 and n3 both led", "operations": [], "details": {"term": 4}}
    write_json(folder / "verdict.json", {**verdict, "verdict": "invalid", "anomalies": [two]})
    assert "leader, term 4" in Page(render(folder)).text


def test_a_system_without_traces_leads_with_the_anomaly(tmp_path: Path) -> None:
    folder = make(tmp_path / "run", stale=True)
    for trace in folder.glob("nodes/*/trace.jsonl"):
        trace.unlink()
    verdict = json.loads((folder / "verdict.json").read_text())
    verdict.pop("cause", None)
    (folder / "verdict.json").write_text(json.dumps(verdict))
    text = Page(render(folder)).text.partition("Light / dark")[2]
    assert 0 < text.index("Stale read on r0:") < text.index("Cause: ")
    assert "This report is incomplete" not in text


def test_a_cause_beyond_the_listed_anomalies_has_a_group(tmp_path: Path) -> None:
    folder = make(tmp_path / "run", operations=50, seconds=10)
    anomalies = [{"kind": "stale-read", "text": "an old value"}] * (MAX_LISTED + 1)
    anomalies += [{"kind": "node-failed", "text": "n2 exited"}] * 2

    def cause(rule: str, text: str, positions: range) -> dict[str, Any]:
        return {"rule": rule, "text": text, "claims": [{"text": text}], "anomalies": [*positions]}

    verdict = json.loads((folder / "verdict.json").read_bytes()) | {
        "verdict": "invalid",
        "anomalies": anomalies,
        "cause": cause("reads-are-confirmed", "n1 was deposed", range(MAX_LISTED + 1)),
        "other_causes": [cause("nodes-keep-running", "n2 lost a file", range(MAX_LISTED + 1, MAX_LISTED + 3))],
    }
    write_json(folder / "verdict.json", verdict)
    page = Page(render(folder))
    assert "Context: n2 lost a file" in page.text
    assert f"anomaly-{MAX_LISTED + 2}" in page.ids
    assert "verdict.json lists 2 more anomalies" in page.text
