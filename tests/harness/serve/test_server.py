"""Server startup, the printed URL, and shutdown."""

from __future__ import annotations

import re
import signal
import socket
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest
import uvicorn

from raftstorm.harness.serve import server
from raftstorm.harness.serve.run_store import RunStore
from tests.command import command

PROGRAM = [sys.executable, "-c", "from raftstorm.harness.cli import main; main()", "serve", "--port", "0"]


@pytest.mark.processes
def test_it_serves_until_ctrl_c(runs: Path) -> None:
    with subprocess.Popen([*PROGRAM, "--results", str(runs)], stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout is not None
        url = server.stdout.readline().split()[0]
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+/", url)
        with urllib.request.urlopen(url, timeout=60) as response:
            assert b"rival" in response.read()
        server.send_signal(signal.SIGINT)
        assert server.wait(60) == 0


@pytest.mark.parametrize(
    ("loopback", "token", "link"),
    [
        (True, None, r"http://127\.0\.0\.1:\d+/"),
        (True, "mine", r"http://127\.0\.0\.1:\d+/\?token=mine"),
        (False, "mine", r"http://127\.0\.0\.1:\d+/\?token=mine"),
        (False, None, r"http://127\.0\.0\.1:\d+/\?token=[\w-]{32}"),
    ],
)
def test_a_token_is_generated_for_remote_access(
    runs: Path, loopback: bool, token: str | None, link: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server still listens on loopback; only the detection is patched."""
    output: list[str] = []
    monkeypatch.setattr(server, "is_loopback", lambda listening: loopback)
    monkeypatch.setattr(uvicorn.Server, "run", lambda server, sockets: None)
    with server.listen("127.0.0.1", 0) as listening:
        server.serve(listening, RunStore(runs, runs), host="127.0.0.1", names=(), token=token, echo=output.append)
    assert re.fullmatch(link, output[0].split()[0])


def test_a_link_that_a_browser_can_open(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket, "gethostname", lambda: "box")
    assert server.link("0.0.0.0", 80, "t") == "http://box:80/?token=t"
    assert server.link("::1", 80, None) == "http://[::1]:80/"
    assert server.link("raft.example", 80, None) == "http://raft.example:80/"


def test_startup_errors_are_one_line(runs: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        for arguments in (["--port", port, "--results", str(runs)], ["--results", str(runs / "none")], ["--port", "x"]):
            assert command("serve", *arguments) == 3
            out, err = capsys.readouterr()
            assert (out, err.count("\n")) == ("", 1)
