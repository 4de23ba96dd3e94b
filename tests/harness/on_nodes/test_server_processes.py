"""Which processes count as a server's. tests/end_to_end/server_processes has the effects of faults on them."""

import subprocess
import sys

import pytest

from raftstorm.harness.on_nodes.server_processes import adopt, list_launched, list_server

pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")]


def test_an_adopted_server_is_listed_but_is_no_descendant(tmp_path):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as server:
        adopt(str(tmp_path), server.pid)
        assert (list_server(str(tmp_path), None), list_launched(str(tmp_path))) == ([server.pid], [])
