"""Runs a raftstorm command as a child process that exits when its parent does.

    python -m raftstorm.harness.cli.child_process run --seed 7 ...

An orphaned run is aborted as if by Ctrl-C: its cluster is removed and its history is not checked.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
import time
from typing import Final

POLL_INTERVAL_S: Final = 0.25


def _exit_with(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(POLL_INTERVAL_S)
    for _ in range(2):  # after only one signal, the run would still heal and check
        os.kill(os.getpid(), signal.SIGINT)
        time.sleep(POLL_INTERVAL_S)


if __name__ == "__main__":
    threading.Thread(target=_exit_with, args=(os.getppid(),), daemon=True).start()
    from raftstorm.harness.cli import main

    main(sys.argv[1:])
