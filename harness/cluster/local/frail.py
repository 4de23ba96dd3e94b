"""Disks of local nodes that can lose power, run full and fail: the file system of the node image (node_image/disk),
outside of containers.

It is mounted at a node's folder of data in a mount namespace of the node's own. So nobody else on this machine sees it,
and it is gone with the node's last process. Every command on the node, its server included, is started in there.
"""

from __future__ import annotations

import os
import shlex
import sys
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from raftstorm.harness.cluster.docker.fuse import DEVICE
from raftstorm.harness.control.local import LocalControl
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.node.layout import Layout
from raftstorm.harness.shell.server import last_words

_DEBIANS: Final = Path("/usr/lib/python3/dist-packages")
"""Where the packages of Debian's own Python are."""
_WAIT_S: Final = 60.0
"""A disk is there within a second; on a very busy machine it takes many."""


@cache
def why_not() -> str | None:
    """Why there are no such disks here: the end of a sentence."""
    if os.geteuid() != 0:
        return "only root can mount their disks"
    if not Path(DEVICE).is_char_device():
        return f"there is no {DEVICE} on this machine (`modprobe fuse` creates it, if the kernel has FUSE)"
    if _python() is None:
        return "this machine lacks pyfuse3 (install python3-pyfuse3)"
    return None


def _python() -> str | None:
    """One that has pyfuse3."""
    if find_spec("pyfuse3") is not None and find_spec("trio") is not None:
        return sys.executable
    return "/usr/bin/python3" if any(_DEBIANS.glob("pyfuse3*")) else None


def environment(layout: Layout) -> dict[str, str]:
    """Variables for commands on the node: where `node-disk` finds what it speaks to, and is found itself."""
    return {
        "RAFTSTORM_DISK_STATE": layout.state,
        "RAFTSTORM_DISK_DATA": layout.data,
        "RAFTSTORM_DISK_LOGS": layout.logs,
        "PATH": f"{layout.state}:{os.environ.get('PATH', os.defpath)}",
    }


def _socket_from_code(layout: Layout) -> str:
    """A socket's path may have about a hundred bytes, and the folder for temporary files may be longer. So both sides
    name the disk's socket from a folder nearby."""
    return os.path.relpath(f"{layout.state}/disk.sock", layout.code)


async def put_in(outside: LocalControl, layout: Layout) -> list[str]:
    """Puts a disk under the node's folder of data, by a control that is not in there yet. Returns what leads a command
    in. Raises CannotRun, ControlError."""
    store, log, tool = f"{layout.data}-store", f"{layout.logs}/disk.log", f"{layout.tools}/node-disk"
    words = ["--store", store, "--mount", layout.data, "--control", _socket_from_code(layout)]
    serve = ["unshare", "--mount", "--propagation", "private", str(_python()), "-B", "-m", "node_image.disk", *words]
    nearby = f"cd {shlex.quote(layout.state)} && export RAFTSTORM_DISK_STATE=. || exit 2"
    asks = f'#!/bin/sh\n{nearby}\nexec {shlex.join([sys.executable, "-SE", tool])} "$@"\n'
    await outside.write_file(f"{layout.state}/node-disk", asks.encode(), mode=0o755)
    begun = await outside.run(
        f"mkdir {shlex.quote(store)} && cd {shlex.quote(layout.code)} || exit 1\n"
        f"setsid {shlex.join(serve)} < /dev/null > {shlex.quote(log)} 2>&1 &\n"
        "echo $!; exec node-disk wait",
        timeout_s=_WAIT_S,
    )
    if begun.exit_code != 0:
        raise CannotRun(f"A local node got no disk that can fail: {last_words(begun)}.")
    pid = int(begun.stdout.split()[0])
    return ["nsenter", f"--mount=/proc/{pid}/ns/mnt", "--"]
