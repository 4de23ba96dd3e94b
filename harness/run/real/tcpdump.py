"""Captures each node's peer and client traffic with tcpdump (`--tcpdump`).

Other traffic on a user's host is private, and is filtered out. tcpdump writes a ring of files, so a long run keeps only
its last part; they are joined into one pcap file at the end. Incoming packets are captured before partitions and delays
apply on the receiving node.
"""

from __future__ import annotations

import asyncio
import logging
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftstorm.harness.errors import CannotRun, RaftstormError
from raftstorm.harness.plugins.node import Node
from raftstorm.results.storage.masking import known_secrets

log = logging.getLogger("raftstorm")

PREREQUISITES: Final = {"tcpdump": "command -v tcpdump"}
"""Required programs, each with a command that succeeds if it is installed."""
PCAP_FILE: Final = "traffic.pcap"
FILES: Final = 4
FILE_MB: Final = 16
"""The size of one file, in units of 1,000,000 bytes. The ring limits what a node keeps."""
_PCAP_HEADER_BYTES: Final = 24
_START_TIMEOUT_S: Final = 20.0
_STOP_TIMEOUT_S: Final = 30.0


class PacketCapture:
    """Runs tcpdump on all nodes of a cluster."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self._nodes = nodes
        self._pids: dict[str, int] = {}

    async def start(self) -> None:
        """Starts tcpdump on every node. Raises CannotRun if it fails to start on one."""
        await asyncio.gather(*(self._start(node) for node in self._nodes))

    async def collect(self, node: Node, folder: Path) -> None:
        """Ends the recording on a node and fetches it. Logs a warning if that fails."""
        try:
            printed = await _run(node, _stop_command(node, self._pids.pop(node.name)), _STOP_TIMEOUT_S)
            packets = await node.control.read_file(_path(node))
            (folder / PCAP_FILE).write_bytes(known_secrets().mask(packets, keep_length=True))
        except (RaftstormError, OSError) as error:
            log.warning("%s of %s was not collected: %s", PCAP_FILE, node.name, error)
        else:
            log.info("%s of %s: %s", PCAP_FILE, node.name, " ".join(printed.split()))

    async def _start(self, node: Node) -> None:
        expression = capture_filter(node, [other for other in self._nodes if other is not node])
        self._pids[node.name] = int(await _run(node, _start_command(node, expression), _START_TIMEOUT_S))


def capture_filter(node: Node, others: Sequence[Node]) -> str:
    """Returns the pcap-filter(7) expression that selects the traffic of the node's server.

    The filter matches addresses as well as ports, because the machine may talk to other servers on the same ports.
    Packets that stay on the machine have two equal addresses, and are captured only on arrival."""
    peer_port, client_port = node.layout.peer_port, node.layout.client_port
    clauses = [
        f"inbound and tcp dst port {client_port}",
        f"outbound and tcp src port {client_port}",
        f"tcp src port {client_port} and ip[12:4] = ip[16:4]",
    ]
    for host, _, port in (other.peer_address.rpartition(":") for other in others):
        clauses += [
            f"src host {host} and (tcp src port {port} or tcp dst port {peer_port})",
            f"dst host {host} and (tcp dst port {port} or tcp src port {peer_port})",
        ]
    return " or ".join(f"({one})" for one in clauses)


def _start_command(node: Node, expression: str) -> str:
    """Returns a command that starts tcpdump and prints its pid.

    tcpdump keeps root privileges, since root owns the output directory."""
    ring = ["-C", str(FILE_MB), "-W", str(FILES), "-w", _path(node)]
    tcpdump = shlex.join(["tcpdump", "-i", "any", "-n", "-U", "-Z", "root", *ring, expression])
    output = shlex.quote(_log_path(node))
    return (
        f"setsid {tcpdump} < /dev/null > /dev/null 2> {output} & pid=$!; "
        f"for _ in $(seq 100); do grep -q 'listening on' {output} && {{ echo $pid; exit 0; }}; "
        f"kill -0 $pid 2> /dev/null || break; sleep 0.05; done; kill $pid 2> /dev/null; tail -n 1 {output} >&2; exit 1"
    )


def _stop_command(node: Node, pid: int) -> str:
    """Returns a command that stops tcpdump, merges its rotated files in order, and prints the captured and dropped
    packet counts.

    If tcpdump has already exited, its pid may belong to another process."""
    path, output = shlex.quote(_path(node)), shlex.quote(_log_path(node))
    return (
        f"runs() {{ grep -qsF {path} /proc/{pid}/cmdline; }}; "
        f"runs && kill -INT {pid}; for _ in $(seq 200); do runs || break; sleep 0.05; done; "
        f"first=yes; for part in $(ls -tr {path}?); do "
        f'[ "$first" ] && cat "$part" || tail -c +{_PCAP_HEADER_BYTES + 1} "$part"; first=; rm -f "$part"; '
        f"done > {path}; grep packets {output}; true"
    )


async def _run(node: Node, command: str, timeout_s: float) -> str:
    """Runs a command on the node and returns its output. Raises CannotRun if it fails."""
    result = await node.control.run(command, timeout_s=timeout_s)
    if result.exit_code != 0:
        raise CannotRun(f"The traffic of {node.name} cannot be recorded: {(result.stderr or result.stdout).strip()}.")
    return result.stdout


def _path(node: Node) -> str:
    return f"{node.layout.logs}/{PCAP_FILE}"


def _log_path(node: Node) -> str:
    """Returns the path of tcpdump's log, named so that AppArmor allows tcpdump to write it."""
    return f"{node.layout.logs}/tcpdump.pcap"
