"""node-parent by itself. tests/end_to_end/server_processes tests it with servers and faults."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")]
NODE_PARENT = Path(__file__).parents[2] / "node_image/bin/node-parent"


def test_a_cancelled_start_logs_no_traceback_and_still_records_the_exit(tmp_path):
    reader, writer = os.pipe()
    os.close(reader)
    command = [sys.executable, NODE_PARENT, tmp_path, tmp_path / "log", "0", "sh", "-c", "exit 7"]
    with open(writer, "wb") as unread:
        result = subprocess.run(command, stdout=unread, stderr=subprocess.PIPE, check=False)
    assert result.stderr == b""
    assert (tmp_path / "server.exits").read_text().startswith("exit 7 ")
