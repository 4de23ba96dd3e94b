"""Probe ports avoid ephemeral and listening ports."""

from __future__ import annotations

import pytest

from raftstorm.harness.shell.firewall import PREROUTING_CHAIN, queueing_chain
from raftstorm.harness.shell.reachability_probe import DEFAULT_PROBE_PORTS, free_ports


@pytest.mark.parametrize(
    ("given_out", "used", "ports"),
    [
        ([(32768, 60999)], [22, 7000, 8000], DEFAULT_PROBE_PORTS),
        ([(32768, 60999)], [61440], (28672, 4096)),
        ([(15000, 65000)], [22, 7000, 8000], (8192, 4096)),
        ([(10000, 65535)], [22, 7000, 8000], (4096, 2048)),
        ([(32768, 60999), (1024, 65535)], [22, 7000, 8000], (512, 512)),
        ([(1024, 65535)], [1000], None),
        ([(1, 65535)], [], None),
    ],
)
def test_free_ports(given_out: list[tuple[int, int]], used: list[int], ports: tuple[int, int] | None) -> None:
    found = free_ports(given_out, used)
    assert found == ports
    if found is not None:
        assert found.first % found.size == 0


def test_queue_rules_exempt_probe_ports() -> None:
    found = free_ports([(1024, 65535)], [])
    assert found is not None
    rules = " ".join(queueing_chain(PREROUTING_CHAIN, "raftstorm-f1", ["10.0.0.2"], 7, probes=found).rules)
    assert "--sport 512:1023 -j RETURN" in rules
    assert "--dport 512:1023 -j RETURN" in rules
    assert "65535" not in rules
