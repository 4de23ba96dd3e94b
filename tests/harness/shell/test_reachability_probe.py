"""The reachability probe counts a timely response even if the probe itself is descheduled."""

from __future__ import annotations

import socket
import subprocess
import sys

import pytest

from raftstorm.harness.shell.reachability_probe import _SCRIPT, DEFAULT_PROBE_PORTS

HOST = "127.0.0.1"


@pytest.mark.processes
@pytest.mark.parametrize("seconds", ["5", "0"])
def test_outcomes(seconds: str) -> None:
    """A zero timeout simulates a probe that is descheduled until its deadline."""
    with socket.create_server((HOST, 0)) as server, socket.socket() as closed:
        closed.bind((HOST, 0))
        there, gone = (f"{name},{HOST},{line.getsockname()[1]}" for name, line in (("n1", server), ("n2", closed)))
        words = [sys.executable, "-S", "-E", "-c", _SCRIPT, seconds, *map(str, DEFAULT_PROBE_PORTS), there, gone]
        done = subprocess.run(words, capture_output=True, text=True, check=True)
    assert sorted(done.stdout.splitlines()) == ["n1 open", "n2 refused"]
