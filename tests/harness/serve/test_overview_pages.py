"""The pages for failures, nightly results, comparisons and runs in progress."""

from __future__ import annotations

import http.client
import json
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from raftstorm.harness.control_socket.server import ControlServer
from raftstorm.results.nightly.outputs import write_outputs
from raftstorm.results.nightly.reader import JOURNAL
from raftstorm.results.storage.comments import read_comments
from tests.harness.serve.serving import Served, served
from tests.results.nightly.fake_results import CELLS, STALE, VOTE, write_nightly
from tests.results.test_index import TWICE, write

FAILURE = "failures/one?system=raft&workload=register&checker=linearizable&kind=stale-read"


@pytest.fixture(scope="module")
def with_nights(runs: Path) -> Iterator[Served]:
    nights = runs.parent / "nights"
    folders = [
        write_nightly(nights, day, {STALE: 0.1, VOTE: 0.05} if day > 2 else {}, sources=day) for day in range(1, 5)
    ]
    write_outputs(folders[-1], folders, [])
    (nights / "latest").symlink_to(folders[-1].name)
    with served(runs) as it:
        yield it


def test_a_client_file_is_called_by_its_class(tmp_path: Path) -> None:
    run = write(tmp_path / "runs", "own", 1, [TWICE], system="system.py") / "run.json"
    run.write_text(json.dumps(json.loads(run.read_text()) | {"system": {"name": "valkey"}}))
    own = msgspec.structs.replace(STALE, system="nightly.py")
    night = write_nightly(tmp_path / "nights", 1, {own: 1, STALE: 1}, runs=2, system="nightly.py")
    journal = night / JOURNAL
    journal.write_text(journal.read_text().replace('"name":null', '"name":"garage"'))
    terminal = write_outputs(night, [night], [])
    for text in (terminal, *((night / name).read_text() for name in ("index.html", "summary.md"))):
        assert ("garage" in text, "nightly.py" in text) == (True, False)
    with served(tmp_path / "runs") as server:
        pages = {
            "/": ["valkey"],
            "/failures/": ["valkey", "garage"],
            "/" + FAILURE.replace("raft", "nightly.py"): ["garage"],
        }
        for path, names in pages.items():
            visible = re.sub(r"<[^>]*>", " ", server.get(path).text)
            assert all(name in visible for name in names)
            assert not re.search(r"(system|nightly)\.py", visible)
        assert '<option value="system.py">valkey<' in server.get("/").text


def test_nights_are_a_grid(with_nights: Served) -> None:
    page = with_nights.get("/nights/").text
    assert re.findall(r'<th scope="row">([^<]+)<', page) == [*CELLS]
    assert re.findall(r'<th scope="col"><a href="([^"]*)/"', page) == [f"night-0{day}" for day in (1, 2, 3, 4)]
    assert "Oldest on the left" in with_nights.get("/nights/night-04/index.html").text
    cell = with_nights.get("/nights/night-04/?cell=reads/clock").text
    assert cell.count("--seed") == 40
    assert "stale-read" in cell


def test_the_nightly_summary_is_embedded(with_nights: Served) -> None:
    assert '<iframe id="report"' in with_nights.get("/nights/night-04/").text
    summary = with_nights.get("/nights/night-04/index.html")
    assert "stale read" in summary.text
    assert "sandbox" in summary.headers["content-security-policy"]
    for missing in ("/nights/..%2fruns/", "/nights/none/", "/nights/night-01/index.html", "/nights/night-04/etc/x/"):
        assert with_nights.get(missing).status == 404


def test_comments_on_a_nightly_run(with_nights: Served, runs: Path) -> None:
    """A comment on the artifact copy is stored with the original run."""
    folder = runs.parent / "nights" / "night-04"
    for directory in ("runs", "failures"):
        write(folder / directory, "deep-3", 4, [])
    assert with_nights.post("/nights/night-04/failures/deep-3/comments", {"text": "both"}).status == 303
    assert [one.text for one in read_comments(folder / "runs" / "deep-3")] == ["both"]
    assert "both" in with_nights.get("/nights/night-04/runs/deep-3/").text


def test_search_finds_each_nightly_run_once(tmp_path: Path) -> None:
    write(tmp_path / "runs", "manual", 1, [TWICE], workload=["lock"])
    for directory in ("runs", "small", "failures"):
        write(tmp_path / "nights" / "monday" / directory, "deep-3", 2, [TWICE], workload=["lock"], bug=directory)
    (tmp_path / "nights" / "latest").symlink_to("monday")
    with served(tmp_path / "runs") as server:
        links = re.findall(r'class="name"><a href="([^"]*)"', server.get("/?text=held+twice").text)
        assert links == ["nights/monday/runs/deep-3/", "runs/manual/"]
        assert server.get(f"/{links[0]}").status == 200
        assert "1 of 1 runs" in server.get("/failures/").text, "nightly runs are counted from their journals"
        server.post("/nights/monday/small/deep-3/comments", {"text": "shrunk"})
    assert read_comments(tmp_path / "nights" / "monday" / "small" / "deep-3")


def test_a_failure_has_a_page(with_nights: Served) -> None:
    listed = with_nights.get("/failures/").text
    assert FAILURE.partition("/")[2].replace("&", "&amp;") in listed
    page = with_nights.get(f"/{FAILURE}").text
    for expected in ("last seen", "share of runs", "share of nightly runs", "seeds", "commits", 'runs/rival/">'):
        assert expected in page
    assert with_nights.get("/failures/one?kind=nothing").status == 404


def test_two_runs_are_compared(server: Served) -> None:
    page = server.get("/compare?run=quiet&run=rival").text
    assert "Vote persistence" in page
    assert server.get("/compare?run=quiet").status == 400
    assert server.get("/compare?run=quiet&run=nobody").status == 404


def test_a_running_run_streams_events(tmp_path: Path) -> None:
    run = tmp_path / "now"
    run.mkdir()
    (run / "run.json").write_text("{}")
    (run / "history.jsonl").write_text("")
    with served(tmp_path) as server, ControlServer(run) as control:
        assert ">running<" in server.get("/").text
        assert 'id="events"' in server.get("/runs/now/").text
        control.enter_phase("main")
        control.publish({"event": "leader", "text": "n1 leads <b>term 1</b>"})
        connection = http.client.HTTPConnection("127.0.0.1", server.port, timeout=60)
        connection.request("GET", "/runs/now/events")
        response = connection.getresponse()
        assert response.headers["content-type"].startswith("text/event-stream")
        events = [json.loads(line[6:]) for _ in range(6) if (line := response.readline()).startswith(b"data: ")]
        assert [event["text"] for event in events] == ["main", "main", "n1 leads <b>term 1</b>"]
        control.publish({"event": "note", "text": "later"})
        assert b"later" in response.readline()
        connection.close()


def test_a_killed_run_shows_a_partial_report(tmp_path: Path) -> None:
    run = tmp_path / "killed"
    run.mkdir()
    for file in ("run.json", "history.jsonl"):
        (run / file).write_text("{}" if file == "run.json" else "")
        os.utime(run / file, (time.time() - 3600,) * 2)
    with served(tmp_path) as server:
        assert '<iframe id="report"' in server.get("/runs/killed/").text
        assert "Not checked" in server.get("/runs/killed/report.html").text
        assert '"gone"' in server.get("/runs/killed/events").text


def test_one_bug_is_one_failure_whichever_checkers_report_it(tmp_path: Path) -> None:
    stale = {"kind": "stale-read", "checker": "register: linearizable", "text": "read 4", "operations": [3, 9]}
    behind = stale | {"kind": "index-behind", "checker": "register: linearizable-by-index", "text": "index 2"}
    lost = stale | {"kind": "lost-write", "text": "lost 7", "operations": [20, 30]}
    write(tmp_path, "run", 1, [behind, stale, stale | {"checker": "register: read-consistency"}, lost])
    with served(tmp_path) as server:
        failures, runs = server.get("/failures/").text, server.get("/").text
    assert sorted(re.findall(r'class="name"><a href="one[^>]*>([\w ]+)', failures)) == ["lost write", "stale read"]
    assert re.findall(r"<p><b>([\w ]+)</b>", runs) == ["stale read", "lost write"]
    assert "more failure" not in runs
