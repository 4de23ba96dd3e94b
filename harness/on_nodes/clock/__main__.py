"""The launcher's commands. Errors are one line on stderr, with exit code 1.

init DIRECTORY CLIENT_PORT                  creates the control files
test DIRECTORY                              checks that a launched program sees an offset
launch DIRECTORY COMMAND...                 runs a command with the skewed clock
adopt DIRECTORY PID PLACEHOLDER COMMAND...  the same, in a process of another container
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence

from raftstorm.harness.on_nodes.clock import launch
from raftstorm.harness.on_nodes.clock.offset_files import PAGE, Control


def main(action: str, directory: str, arguments: Sequence[str]) -> None:
    if action == "init":
        Control.create(directory, int(arguments[0]))
        os.chmod(f"{directory}/{PAGE}", 0o666)  # servers may run as any user
        return
    directory = os.path.realpath(directory)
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
