"""The launcher's commands. Errors are one line on stderr, with exit code 1.

init DIRECTORY CLIENT_PORT                  creates the control files
test DIRECTORY                              checks that a launched program sees an offset
launch DIRECTORY COMMAND...                 runs a command with the skewed clock
adopt DIRECTORY PID PLACEHOLDER COMMAND...  the same, in a process of another container
set DIRECTORY OFFSET_NS                     changes the offset
read DIRECTORY TIMEOUT_S                    prints the offset that the server records, if any
wait DIRECTORY TIMEOUT_S                    continues a `read` that timed out
unskewed DIRECTORY                          prints each process that serves clients with the true clock
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence

from raftstorm.harness.on_nodes.clock.offset_files import PAGE, Control


def main(action: str, directory: str, arguments: Sequence[str]) -> None:
    if action == "init":
        Control.create(directory, int(arguments[0]))
        os.chmod(f"{directory}/{PAGE}", 0o666)  # servers may run as any user
        return
    if action == "set":
        Control(directory).set_offset(int(arguments[0]))
        return
    if action in ("read", "wait"):
        control = Control(directory)
        if action == "read":
            control.request_record()
        recorded = control.wait_record(float(arguments[0]))
        print("" if recorded is None else recorded)
        return
    # A strobe runs `set` several times a second, so the rest is imported only when needed.
    directory = os.path.realpath(directory)
    if action == "unskewed":
        from raftstorm.harness.on_nodes.clock.serving import unskewed_servers

        for process in unskewed_servers(directory):
            print(f"{process.name} (process {process.pid})")
        return
    from raftstorm.harness.on_nodes.clock import launch

    if action == "test":
        launch.self_test(directory)
    elif action == "adopt":
        launch.adopt(directory, int(arguments[0]), arguments[1], arguments[2:])
    else:
        launch.launch(directory, arguments)


if __name__ == "__main__":
    try:
        main(sys.argv[1], sys.argv[2], sys.argv[3:])
    except OSError as error:
        sys.exit(str(error))
