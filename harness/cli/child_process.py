"""`raftstorm`, as a process of its own that does not outlive whoever started it.

    python -m raftstorm.harness.cli.child_process run --seed 7 ...

A run that nobody waits for any more ends as by Ctrl-C: its cluster is taken down, and what it began is not judged.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
import time
from typing import Final

LOOK_S: Final = 0.25


def _end_with(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(LOOK_S)
    for _ in range(2):  # the first would still let it heal and judge
        os.kill(os.getpid(), signal.SIGINT)
        time.sleep(LOOK_S)


if __name__ == "__main__":
    threading.Thread(target=_end_with, args=(os.getppid(),), daemon=True).start()
    from raftstorm.harness.cli import main

    main(sys.argv[1:])
