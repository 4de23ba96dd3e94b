"""The command line of the packet agent. Each command takes a JSON object and prints one line of JSON.

impair {"path": agent socket, "impairments": {address: impairment}, "number": queue number}
    -> {"counts": {address: packet counters}, "kernel": kernel counters}
measure {"links": {address: [expected impairment, total impairment]}, "seconds": 2.0}
    -> {address: ping statistics}
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable
from pathlib import Path
from time import monotonic, sleep
from typing import Any, Final

from raftstorm.harness.on_nodes.packets.agent import Agent, ImpairmentsByPeer, send_request
from raftstorm.harness.on_nodes.packets.nfqueue import DEFAULT_QUEUE_NUMBER, QueueUnavailable
from raftstorm.harness.on_nodes.packets.pings import measure

QUEUES: Final = Path("/proc/net/netfilter/nfnetlink_queue")
COUNTERS: Final = Path("/proc/net/snmp")
EXIT_TIMEOUT_S: Final = 2.0


def impair(path: str, impairments: ImpairmentsByPeer, number: int = DEFAULT_QUEUE_NUMBER) -> dict[str, Any]:
    """Applies the impairments, starting or stopping the agent as needed. Raises QueueUnavailable or OSError."""
    os.chdir(os.path.dirname(path))  # socket paths are limited to 107 bytes
    path = os.path.basename(path)
    counts = send_request(path, impairments) if os.path.exists(path) else None
    if counts is None and impairments:
        counts = _start_agent(path, impairments, number)
    elif not impairments:
        _wait_for_exit(number)
    return {"counts": counts or {}, "kernel": counters()}


def counters() -> dict[str, int]:
    """Returns the kernel's TCP and ICMP counters."""
    protocols: dict[str, dict[str, int]] = {}
    lines = [line.split() for line in COUNTERS.read_text().splitlines()]
    for names, numbers in zip(lines[::2], lines[1::2], strict=True):
        protocols[names[0]] = dict(zip(names[1:], map(int, numbers[1:]), strict=True))
    return {
        "tcp_retransmitted": protocols["Tcp:"]["RetransSegs"],
        "tcp_checksum_errors": protocols["Tcp:"]["InCsumErrors"],
        "icmp_checksum_errors": protocols["Icmp:"]["InCsumErrors"],
    }


def _start_agent(path: str, impairments: ImpairmentsByPeer, number: int) -> dict[str, dict[str, int]]:
    """Starts the agent as a daemon."""
    agent = Agent(path, number)
    counts = agent.impair(impairments)
    if os.fork() == 0:
        _daemonize(path)
        agent.serve()
        os._exit(0)
    return counts


def _daemonize(path: str) -> None:
    """Detaches from the calling shell, and logs to a file next to the socket."""
    os.setsid()
    devnull = os.open(os.devnull, os.O_RDWR)
    log = os.open(f"{path}.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    for number, file in ((0, devnull), (1, devnull), (2, log)):
        os.dup2(file, number)


def _wait_for_exit(number: int) -> None:
    """Waits until the kernel no longer lists the agent's queue. The harness verifies the result."""
    deadline_s = monotonic() + EXIT_TIMEOUT_S
    while monotonic() < deadline_s and _is_bound(number):
        sleep(0.002)


def _is_bound(number: int) -> bool:
    lines = QUEUES.read_text().splitlines() if QUEUES.exists() else []
    return any(line.split()[0] == str(number) for line in lines)


COMMANDS: Final[dict[str, Callable[..., Any]]] = {"impair": impair, "measure": measure}


def main(command: str, arguments: str) -> int:
    try:
        print(json.dumps(COMMANDS[command](**json.loads(arguments))), flush=True)
    except QueueUnavailable as error:
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
