"""Host, token and origin checks, path containment and security headers."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from raftstorm.results.storage.comments import read_comments
from tests.harness.serve.serving import Served, served

TOKEN = "a token + more"


@pytest.fixture(scope="module")
def guarded(runs: Path) -> Iterator[Served]:
    """A server configured as it would be for remote access."""
    with served(runs, names=["raft.example"], token=TOKEN) as it:
        yield it


@pytest.mark.parametrize(
    ("host", "status"),
    [
        ("127.0.0.1:80", 200),
        ("localhost", 200),
        ("LOCALHOST.:80", 200),
        ("[::1]:80", 200),
        ("10.1.2.3", 200),
        ("evil.example", 421),
        ("localhost.evil.example:80", 421),
        ("127.0.0.1.evil.example", 421),
        ("", 421),
    ],
)
def test_unknown_host_names_are_refused(server: Served, host: str, status: int) -> None:
    """IP addresses are allowed, since DNS rebinding cannot affect them."""
    assert server.get("/", Host=host).status == status


def test_a_configured_name_is_accepted(guarded: Served) -> None:
    header = f"Bearer {TOKEN}"
    assert guarded.get("/", Host="raft.example", Authorization=header).status == 200


def test_a_token_is_required(guarded: Served) -> None:
    for path in ("/", "/static/style.css", "/runs/stale/report.html", "/nowhere", "/?token=wrong"):
        response = guarded.get(path)
        assert (response.status, "stale" in response.text) == (401, False)
    assert guarded.get("/", Authorization="Bearer wrong").status == 401
    assert guarded.post("/runs/quiet/comments", {"text": "x"}).status == 401
    assert guarded.get("/", Authorization=f"Bearer {TOKEN}").status == 200


def test_a_token_link_sets_a_cookie(guarded: Served) -> None:
    first = guarded.get("/runs/stale/?token=a+token+%2B+more&text=a%26b")
    assert (first.status, first.headers["location"]) == (303, "?text=a%26b")
    cookie = first.headers["set-cookie"]
    assert "HttpOnly" in cookie
    assert TOKEN not in cookie
    assert guarded.get("/", Cookie=cookie.partition(";")[0]).status == 200
    assert guarded.get("/", Cookie=cookie.partition("=")[0] + "=0").status == 401


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 303),
        ({"Sec_Fetch_Site": "same-origin"}, 303),
        ({"Origin": "http://here.example", "Host": "localhost"}, 403),
        ({"Origin": "http://localhost:1", "Host": "localhost:1"}, 303),
        ({"Sec_Fetch_Site": "cross-site"}, 403),
        ({"Sec_Fetch_Site": "same-site", "Origin": "http://localhost:1", "Host": "localhost:1"}, 403),
        ({"Origin": "http://localhost:2", "Host": "localhost:1"}, 403),
        ({"Origin": "http://localhost", "Host": "127.0.0.1:1"}, 403),
        ({"Origin": "http://["}, 403),
        ({"Origin": "null"}, 403),
    ],
)
def test_cross_origin_posts_are_refused(server: Served, runs: Path, headers: dict[str, str], status: int) -> None:
    before = len(read_comments(runs / "quiet"))
    assert server.post("/runs/quiet/comments", {"text": "x"}, **headers).status == status
    assert len(read_comments(runs / "quiet")) - before == (status == 303)


@pytest.mark.parametrize(
    ("origin", "host", "status"),
    [
        ("https://raft.example", "127.0.0.1:1", 303),
        ("https://raft.example:444", "127.0.0.1:1", 403),
        ("http://raft.example", "raft.example:8787", 403),
    ],
)
def test_a_proxy_origin_must_match_with_its_port(guarded: Served, origin: str, host: str, status: int) -> None:
    headers = {"Origin": origin, "Host": host, "Authorization": f"Bearer {TOKEN}"}
    assert guarded.post("/runs/quiet/comments", {"text": "x"}, **headers).status == status


def test_paths_stay_inside(server: Served, runs: Path) -> None:
    secret = runs.parent / "secret"
    secret.mkdir(exist_ok=True)
    (secret / "run.json").write_text("{}")
    (secret / "report.html").write_text("<head>secret")
    (runs / "link").symlink_to(secret)
    (runs / "twice" / "report.html").symlink_to(secret / "report.html")
    (secret / "comments.jsonl").write_text('{"at": "", "text": "secret"}')
    (runs / "twice" / "comments.jsonl").symlink_to(secret / "comments.jsonl")
    for run in ("../secret", "..%2fsecret", "%2e%2e/secret", "link", "%2e%2e%2fsecret", ".", "..", "x" * 5000, "a%00b"):
        response = server.get(f"/runs/{run}/report.html")
        assert (response.status, "secret</" in response.text) == (404, False), run
    for page in ("", "report.html", "comments"):
        response = server.get(f"/runs/twice/{page}")
        assert (response.status, "secret" in response.text) == (200, False), page
    assert server.get("/static/../app.py").status == 404
    assert server.get("/static/%2e%2e/app.py").status == 404


def test_policies(server: Served) -> None:
    """Reports run sandboxed, and our pages run only our scripts."""
    assert "sandbox allow-scripts" in server.get("/runs/stale/report.html").headers["content-security-policy"]
    page = server.get("/").headers
    assert "script-src 'self'" in page["content-security-policy"]
    assert page["x-content-type-options"] == "nosniff"
