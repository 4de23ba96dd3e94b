"""Which process the fault `kill` with `child` hits."""

import os
import signal
import subprocess
import sys
from contextlib import suppress

import pytest

from raftstorm.harness.on_nodes.server_processes import GONE, kill_child, state_of

pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")]

LARGE = "import os, time; memory = b'x' * 50_000_000; print(os.getpid(), flush=True); time.sleep(60)"


def test_the_largest_process_without_children_dies_and_the_others_live_on():
    script = f'sleep 60 & sh -c "$0 -c \\"{LARGE}\\"; sleep 60" & wait'
    with subprocess.Popen(["sh", "-c", script, sys.executable], stdout=subprocess.PIPE, start_new_session=True) as tree:
        try:
            large = int(tree.stdout.readline())
            assert kill_child(large) is None
            assert kill_child(tree.pid)[0] == large
            assert state_of(large) == GONE
            assert tree.poll() is None
        finally:
            with suppress(ProcessLookupError):
                os.killpg(tree.pid, signal.SIGKILL)
