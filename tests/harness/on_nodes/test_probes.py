"""The reachability probe counts a timely response even if the probe itself is descheduled."""

from __future__ import annotations

import socket

import pytest

from raftstorm.harness.on_nodes.probes import probe
from raftstorm.harness.shell.reachability_probe import DEFAULT_PROBE_PORTS

HOST = "127.0.0.1"


@pytest.mark.parametrize("seconds", [5, 0])
def test_outcomes(seconds: float) -> None:
    """A zero timeout simulates a probe that is descheduled until its deadline."""
    with socket.create_server((HOST, 0)) as server, socket.socket() as closed:
        closed.bind((HOST, 0))
        targets = {"n1": server.getsockname(), "n2": closed.getsockname()}
        assert probe(targets, seconds, *DEFAULT_PROBE_PORTS) == {"n1": "open", "n2": "refused"}
