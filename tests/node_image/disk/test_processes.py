"""Which processes a power failure kills."""

import subprocess

from raftstorm.node_image.disk.processes import kill_server


def test_a_child_in_a_session_of_its_own_dies_too():
    script = "setsid sh -c 'echo started; sleep 30' & sleep 30"
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE, start_new_session=True) as server:
        assert server.stdout.readline() == b"started\n"
        kill_server(server.pid, lambda: None)
        server.communicate(timeout=10)  # a survivor would keep the pipe open
    assert server.returncode == -9
