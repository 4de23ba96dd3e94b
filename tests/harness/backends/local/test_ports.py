"""Port reservations of the local backend."""

from __future__ import annotations

import socket

import pytest

from raftstorm.harness.backends.local import cluster
from raftstorm.harness.backends.local.cluster import HOST, Ports
from raftstorm.harness.errors import CannotRun


def test_port_stays_reserved_across_restarts() -> None:
    mine = Ports()
    port = mine.reserve()
    for _ in range(2):
        with socket.create_server((HOST, port)), pytest.raises(OSError, match="in use"):
            socket.create_server((HOST, port))
    assert cluster._bind(port) is None, "another run picks another one"
    with socket.socket() as dial:
        assert dial.connect_ex((HOST, port)) != 0, "the port is closed between two servers"
    mine.close()
    with socket.create_server((HOST, port)):
        pass


def test_port_exhaustion_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster, "_bind", lambda port: None)
    with pytest.raises(CannotRun, match=r"No port is free on .* between 10000 and"):
        Ports().reserve()
