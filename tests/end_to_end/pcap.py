"""Reads the packet captures of `--tcpdump`."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from socket import inet_ntoa
from typing import NamedTuple

from raftstorm.harness.run.real.tcpdump import PCAP_FILE

FILE_HEADER_BYTES = 24
RECORD_HEADER_BYTES = 16
LINUX_COOKED_BYTES = 20


class End(NamedTuple):
    address: str
    port: int


class Flow(NamedTuple):
    source: End
    target: End


def flows_in(folder: Path) -> Counter[Flow]:
    """Count the TCP packets of each flow in a capture of the "any" interface."""
    data, at, flows = (folder / PCAP_FILE).read_bytes(), FILE_HEADER_BYTES, Counter[Flow]()
    assert data[:4] == bytes.fromhex("d4c3b2a1")
    while at < len(data):
        length = int.from_bytes(data[at + 8 : at + 12], "little")
        at += RECORD_HEADER_BYTES
        flows[_flow(data[at + LINUX_COOKED_BYTES : at + length])] += 1
        at += length
    assert at == len(data)
    return flows


def _flow(packet: bytes) -> Flow:
    ports = packet[(packet[0] & 0x0F) * 4 :]
    ends = (End(inet_ntoa(packet[12 + 4 * at :][:4]), int.from_bytes(ports[2 * at :][:2], "big")) for at in (0, 1))
    return Flow(*ends)
