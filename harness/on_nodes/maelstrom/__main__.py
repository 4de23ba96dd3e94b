"""Starts a node and its bridge. The only argument is the path of a `Config` in JSON."""

from __future__ import annotations

import asyncio
import fcntl
import filecmp
import json
import os
import shutil
import signal
import socket
import sys
import traceback
from pathlib import Path
from typing import NoReturn

from raftstorm.harness.on_nodes.maelstrom.bridge import Bridge, Config, NodeProcess


def find_program(config: Config) -> str:
    """Returns the user's own file if this machine has it, so that it finds the modules beside it, or else its copy."""
    copy = shutil.which(config.command) or config.command
    originals = (path for path in config.originals if os.path.isfile(path) and os.access(path, os.X_OK))
    return next((path for path in originals if filecmp.cmp(path, copy, shallow=False)), copy)


def become_node(config: Config, stdin: int, stdout: int) -> NoReturn:
    program = find_program(config)
    os.dup2(stdin, 0)
    os.dup2(stdout, 1)
    os.chdir(config.data)
    # The agent does not look for the port of a process without sockets during its first second.
    os.set_inheritable(socket.socket(socket.AF_UNIX).detach(), True)
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these, which exec would pass on
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execv(program, [program])
    except OSError as error:
        sys.exit(f"{program} cannot be executed: {error.strerror}. Is its interpreter installed on this node?")


def main() -> None:
    config, pid = Config(**json.loads(Path(sys.argv[1]).read_bytes())), os.getpid()
    print(f"raftstorm: starting the node with the id {config.node_id}", file=sys.stderr, flush=True)
    stdin, to_node = os.pipe()
    from_node, stdout = os.pipe()
    if os.fork():
        become_node(config, stdin, stdout)
    os.close(stdin)
    os.close(stdout)
    loop = asyncio.new_event_loop()  # asyncio.run would cancel tasks at the end, with tracebacks in the node's log
    asyncio.set_event_loop(loop)
    node = NodeProcess(pid)
    try:
        # The previous bridge outlives its node for a moment, in which it still has the ports and writes the journal.
        fcntl.flock(os.open(f"{config.state}/bridge.lock", os.O_CREAT | os.O_WRONLY, 0o644), fcntl.LOCK_EX)
        loop.run_until_complete(Bridge(config, node).run(os.fdopen(to_node, "wb"), os.fdopen(from_node, "rb")))
    except Exception:
        traceback.print_exc()
    finally:
        node.kill_children()
        os._exit(0)


if __name__ == "__main__":
    main()
