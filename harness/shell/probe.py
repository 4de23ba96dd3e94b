"""Tests TCP reachability from one node to its peers.

The kernel responds even for a paused or dead server, so "refused" proves that the link works and only silence means a
cut. Probes use ports that packet faults exempt, so a lossy link is not mistaken for a cut one.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftstorm.harness.node import Node
from raftstorm.harness.shell.execution import run, script
from raftstorm.harness.shell.probe_ports import USUAL, ProbePorts

SILENT: Final = "silent"
"""No answer within the time: the only outcome that proves a cut."""
REACHED: Final = ("open", "refused")

# _socket is the part of socket that is written in C: importing the whole of it takes longer than all the rest, and
# every node of a busy machine pays for it at the same moment.
_SCRIPT: Final = """\
import errno, os, select, sys, time
from _socket import SOL_SOCKET, SO_ERROR, socket
deadline, first, count = time.monotonic() + float(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])
poll, dialing = select.poll(), {}
for word in sys.argv[4:]:
    name, host, port = word.split(",")
    dial = socket()
    dial.setblocking(False)
    for _ in range(50):
        try:
            dial.bind(("", first + int.from_bytes(os.urandom(2), "big") % count))
            break
        except OSError:
            continue
    begun = dial.connect_ex((host, int(port)))
    if begun not in (0, errno.EINPROGRESS):
        print(name, errno.errorcode[begun])
        continue
    poll.register(dial, select.POLLOUT)
    dialing[dial.fileno()] = name, dial
while dialing:
    left = deadline - time.monotonic()
    answers = poll.poll(max(0, left) * 1000)  # poll even past the deadline, in case we were descheduled
    if left <= 0 and not answers:
        break
    for number, _ in answers:
        name, dial = dialing.pop(number)
        poll.unregister(number)
        error = dial.getsockopt(SOL_SOCKET, SO_ERROR)
        known = {0: "open", errno.ECONNREFUSED: "refused", errno.ETIMEDOUT: "silent"}
        print(name, known.get(error) or errno.errorcode[error])
for name, _ in dialing.values():
    print(name, "silent")
"""


def address(node: Node) -> tuple[str, int]:
    """The host and port at which other nodes reach its server."""
    host, _, port = node.peer_address.rpartition(":")
    return host, int(port)


async def probe(
    source: Node, targets: Mapping[str, Node], *, timeout_s: float, ports: ProbePorts = USUAL
) -> dict[str, str]:
    """Return "open", "refused", "silent" or an errno name for each target. Raises FaultError, ControlError."""
    words = [",".join(map(str, (name, *address(node)))) for name, node in targets.items()]
    output = await run(source, script(source, _SCRIPT, str(timeout_s), *map(str, ports), *words))
    return {name: outcome for name, _, outcome in (line.partition(" ") for line in output.splitlines())}
