"""A worker that connects only when it has work delays every start, so the run says how to shorten that."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from raftstorm.harness.shell import node_status


@pytest.mark.parametrize(
    ("ports", "has_connected", "timeout_s", "advises"),
    [
        ((), False, 60, True),
        ((), True, 60, False),
        ((), False, 10, False),
        ((80,), False, 60, False),
        (None, False, 60, False),
    ],
)
def test_only_a_long_wait_for_a_worker_gets_advice(monkeypatch, ports, has_connected, timeout_s, advises):
    monkeypatch.setattr(node_status, "is_starting", AsyncMock(return_value=not has_connected))
    node = SimpleNamespace(name="shipper", layout=SimpleNamespace(supporting_ports=ports))
    advice = asyncio.run(node_status.idle_worker_advice(SimpleNamespace(startup_timeout_s=timeout_s), node))
    assert (advice or "").startswith("shipper has no port, and connected to nothing in 48 s") == advises
