"""Which processes count as a server's. tests/end_to_end/server_processes has the effects of faults on them."""

import subprocess
import sys

import pytest

from raftstorm.harness.on_nodes.server_processes import run_action

pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")]


@pytest.mark.parametrize(("action", "is_listed"), [("list", True), ("descendants", False)])
def test_an_adopted_server_is_listed_but_is_no_descendant(tmp_path, capsys, action, is_listed):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as server:
        run_action("adopt", str(tmp_path), str(server.pid))
        run_action(action, str(tmp_path))
    assert capsys.readouterr().out.split() == ([str(server.pid)] if is_listed else [])
