"""Failures, nights, comparisons, and runs that are going on."""

from __future__ import annotations

import http.client
import json
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftstorm.harness.live.door import Door
from raftstorm.results.comments import read_comments
from raftstorm.results.nightly.outputs import write_outputs
from tests.harness.serve.serving import Served, served
from tests.results.nightly.fake_results import CELLS, STALE, VOTE, night
from tests.results.test_index import write

FAILURE = "failures/one?system=raft&workload=register&checker=linearizable&kind=stale-read"


@pytest.fixture(scope="module")
def with_nights(runs: Path) -> Iterator[Served]:
    nights = runs.parent / "nights"
    folders = [night(nights, day, {STALE: 0.1, VOTE: 0.05} if day > 2 else {}, sources=day) for day in range(1, 5)]
    write_outputs(folders[-1], folders, [])
    with served(runs) as it:
        yield it


def test_nights_are_a_grid(with_nights: Served) -> None:
    page = with_nights.get("/nights/").text
    assert re.findall(r'<th scope="row">([^<]*)<', page) == [*CELLS]
    assert re.findall(r'<th scope="col"><a href="([^"]*)/"', page) == [f"night-0{day}" for day in (4, 3, 2, 1)]
    cell = with_nights.get("/nights/night-04/?cell=reads/clock").text
    assert cell.count("--seed") == 40
    assert "stale-read" in cell


def test_a_night_tells_what_it_told_in_the_morning(with_nights: Served) -> None:
    assert '<iframe id="report"' in with_nights.get("/nights/night-04/").text
    morning = with_nights.get("/nights/night-04/index.html")
    assert "stale read" in morning.text
    assert "sandbox" in morning.headers["content-security-policy"]
    for missing in ("/nights/..%2fruns/", "/nights/none/", "/nights/night-01/index.html", "/nights/night-04/etc/x/"):
        assert with_nights.get(missing).status == 404


def test_a_run_of_a_night(with_nights: Served, runs: Path) -> None:
    """What is said about a copy is said about the run."""
    folder = runs.parent / "nights" / "night-04"
    for room in ("runs", "failures"):
        write(folder / room, "deep-3", 4, [])
    assert with_nights.post("/nights/night-04/failures/deep-3/comments", {"text": "both"}).status == 303
    assert [one.text for one in read_comments(folder / "runs" / "deep-3")] == ["both"]
    assert "both" in with_nights.get("/nights/night-04/runs/deep-3/").text


def test_a_failure_has_a_page(with_nights: Served) -> None:
    listed = with_nights.get("/failures/").text
    assert FAILURE.partition("/")[2].replace("&", "&amp;") in listed
    page = with_nights.get(f"/{FAILURE}").text
    for told in ("last seen", "of the runs", "in nights", "seeds", "commits", 'runs/rival/">'):
        assert told in page
    assert with_nights.get("/failures/one?kind=nothing").status == 404


def test_two_runs_are_compared(server: Served) -> None:
    page = server.get("/compare?run=quiet&run=rival").text
    assert "votes-are-kept" in page
    assert server.get("/compare?run=quiet").status == 400
    assert server.get("/compare?run=quiet&run=nobody").status == 404


def test_a_run_as_it_goes(tmp_path: Path) -> None:
    run = tmp_path / "now"
    run.mkdir()
    (run / "run.json").write_text("{}")
    (run / "history.jsonl").write_text("")
    with served(tmp_path) as server, Door(run) as door:
        assert "going on" in server.get("/").text
        assert 'id="story"' in server.get("/runs/now/").text
        door.enter("main")
        door.tell({"event": "leader", "text": "n1 leads <b>term 1</b>"})
        connection = http.client.HTTPConnection("127.0.0.1", server.port, timeout=60)
        connection.request("GET", "/runs/now/events")
        answer = connection.getresponse()
        assert answer.headers["content-type"].startswith("text/event-stream")
        told = [json.loads(line[6:]) for _ in range(6) if (line := answer.readline()).startswith(b"data: ")]
        assert [event["text"] for event in told] == ["main", "main", "n1 leads <b>term 1</b>"]
        door.tell({"event": "note", "text": "later"})
        assert b"later" in answer.readline()
        connection.close()


def test_a_run_that_nobody_writes_is_over(tmp_path: Path) -> None:
    """As one that was killed: its page is its report, as far as it goes."""
    run = tmp_path / "killed"
    run.mkdir()
    for file in ("run.json", "history.jsonl"):
        (run / file).write_text("{}" if file == "run.json" else "")
        os.utime(run / file, (time.time() - 3600,) * 2)
    with served(tmp_path) as server:
        assert '<iframe id="report"' in server.get("/runs/killed/").text
        assert "Not judged" in server.get("/runs/killed/report.html").text
        assert '"gone"' in server.get("/runs/killed/events").text
