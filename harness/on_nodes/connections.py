"""Resets the node's TCP connections."""

from __future__ import annotations

import socket
import struct
import subprocess
import time
from collections.abc import Sequence

from raftstorm.harness.on_nodes.iptables import Chain, remove_chains, set_chains

RESPONSE_WAIT_S = 0.1
SYN = 2


def destroy(ends: Sequence[tuple[int, str, int]]) -> int:
    """Destroys the sockets with these local ports, peers and peers' ports. Returns how many the kernel has destroyed.

    Without CONFIG_INET_DIAG_DESTROY, that is none."""
    filters = []
    for port, peer_host, peer_port in ends:
        peer = f"[{peer_host}]" if ":" in peer_host else peer_host
        filters.append(f"( dst {peer} and dport = {peer_port} and sport = {port} )")
    result = subprocess.run(["ss", "-HKtn", "state", "established", " or ".join(filters)], capture_output=True)
    if result.returncode != 0:
        raise OSError(result.stderr.decode(errors="replace").strip())
    return len(result.stdout.splitlines())


def reject(chain: Chain, host: str, ends: Sequence[tuple[int, str, int]]) -> None:
    """Lets a chain reset the peers' ends of some IPv4 connections, and removes it again.

    A SYN on each makes the peer respond with an ACK (RFC 5961), so that even an idle one has a packet to reject."""
    try:
        set_chains([chain])
        with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP) as raw:
            raw.bind((host, 0))
            for port, peer_host, peer_port in ends:
                raw.sendto(segment(host, port, peer_host, peer_port), (peer_host, 0))
        time.sleep(RESPONSE_WAIT_S)
    finally:
        remove_chains([chain])


def segment(host: str, port: int, peer_host: str, peer_port: int) -> bytes:
    header = struct.pack("!HHIIBBH", port, peer_port, 0, 0, 5 << 4, SYN, 1024)
    pseudo_header = socket.inet_aton(host) + socket.inet_aton(peer_host) + struct.pack("!HH", socket.IPPROTO_TCP, 20)
    checksum = -sum(struct.unpack("!14H", pseudo_header + header)) % 0xFFFF
    return header + struct.pack("!HH", checksum, 0)
