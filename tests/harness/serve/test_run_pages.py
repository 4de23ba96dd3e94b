"""The run list and run pages, tested without a browser."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from raftstorm.results.storage.comments import read_comments
from tests.harness.serve.serving import Served, served
from tests.results.fake_runs import HOSTILE, write_hostile
from tests.results.test_index import write


def listed(page: str) -> list[str]:
    return re.findall(r'<a href="runs/([^"]*)/">', page)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("query", "found"),
    [
        ("", ["twice", "rival", "quiet", "stale"]),
        ("text=stale+read", ["rival", "stale"]),
        ("text=stal", ["rival", "stale"]),
        ("text=r8", ["rival"]),
        ("system=etcd&verdict=invalid", ["twice"]),
        ("rule=votes-are-kept&seed=502", ["rival"]),
        ("seed=no+number&commit=03aa", ["twice"]),
        ("since=2026-12-02&until=2026-12", ["twice", "rival"]),
        ("text=%27+OR+1%3D1", []),
    ],
)
def test_filters_come_from_the_url(server: Served, query: str, found: list[str]) -> None:
    assert listed(server.get(f"/?{query}").text) == found
    assert listed(server.get(f"/?{query}&part=0").text) == found


def test_pagination(tmp_path: Path) -> None:
    for number in range(230):
        write(tmp_path, f"r{number:03}", 1, [])
    with served(tmp_path) as server:
        page, seen = server.get("/").text, []
        while more := re.search(r'class="more" href="([^"]*)"', page):
            seen += listed(page)
            page = server.get("/" + more[1].replace("&amp;", "&")).text
        assert [*seen, *listed(page)] == [f"r{number:03}" for number in range(229, -1, -1)]


def test_no_runs_yet(tmp_path: Path) -> None:
    with served(tmp_path) as server:
        assert "There are no runs" in server.get("/").text


def test_comments(server: Served, runs: Path) -> None:
    form = {"text": "n3 <led>\nthen", "by": "Ann", "t": "61.70-61.82", "op": "9947"}
    assert server.post("/runs/rival/comments", form).headers["location"] == "./"
    page = server.get("/runs/rival/").text
    assert "n3 &lt;led&gt;\nthen" in page
    assert 'href="#t=61.7-61.82&amp;op=9947"' in page
    for wrong in ({"text": " "}, {"text": "a", "t": "soon"}, {"text": "a", "op": "-1"}, {"text": "a" * 10_001}, {}):
        assert server.post("/runs/rival/comments", wrong).status == 400
    assert server.request("POST", "/runs/rival/comments", b"text=%ff", {}).status == 400
    assert server.request("POST", "/runs/rival/comments", b"text=" + b"a" * 300_000, {}).status == 400
    assert len(read_comments(runs / "rival")) == 1


def test_users_text_stays_text(tmp_path: Path) -> None:
    write_hostile(tmp_path / "runs" / "hostile")
    write(tmp_path / "runs", "'><script>x", 1, [{"checker": HOSTILE, "kind": HOSTILE, "text": HOSTILE}], bug=HOSTILE)
    with served(tmp_path / "runs") as server:
        server.post("/runs/hostile/comments", {"text": HOSTILE, "by": HOSTILE[:70]})
        failure = re.search(r'href="(one[^"]*)"', server.get("/failures/").text)
        assert failure is not None
        paths = ["/", "/?text=script", "/runs/hostile/", "/runs/hostile/comments", "/runs/%27%3E%3Cscript%3Ex/"]
        paths += ["/failures/", "/failures/" + failure[1].replace("&amp;", "&")]
        paths += ["/compare?run=hostile&run=%27%3E%3Cscript%3Ex", "/?text=%22%3E%3Cscript%3E&system=%22%3E%3Cscript%3E"]
        for path in paths:
            page = server.get(path)
            assert page.status == 200
            assert re.findall(r"<(?:script|img)(?! src=\"(?:\.\./)*static/)", page.text) == [], path


def test_latest_redirects_to_a_permanent_url(server: Served) -> None:
    assert server.get("/runs/latest/").status == 302
    assert server.get("/runs/quiet").headers["location"] == "quiet/"
    assert server.get("/runs/quiet/").status == 200
