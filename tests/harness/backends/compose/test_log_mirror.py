"""A service's output reaches a file in its holder."""

import threading
import time

import pytest

from raftstorm.harness.backends.compose.log_mirror import PATH, start_mirror
from raftstorm.harness.backends.docker.engine import RUN_LABEL

pytestmark = pytest.mark.docker
DEADLINE_S = 120
SERVER = "echo started; while sleep 0.1; do echo serving $(cat /starts) >&2; done"


def test_the_mirror_follows_a_restart_and_ends_with_the_holder(engine, node_image, name):
    common = {"labels": {RUN_LABEL: name}, "network_mode": "none"}
    holder = engine.containers.run(node_image, entrypoint=["sleep", "600"], detach=True, **common)
    command = ["sh", "-c", f"printf x >> /starts; {SERVER}"]
    service = engine.containers.create(node_image, entrypoint=command, pid_mode=f"container:{holder.id}", **common)

    def wait_for(line):
        deadline = time.monotonic() + DEADLINE_S
        while line not in (lines := holder.exec_run(["cat", PATH]).output.decode().splitlines()):
            assert time.monotonic() < deadline, lines
        return lines

    try:
        start_mirror(engine.api, service.id)
        [thread] = [each for each in threading.enumerate() if service.id in each.name]
        service.start()
        assert wait_for("serving x").count("started") == 1
        service.kill()
        service.wait()
        service.start()
        wait_for("serving xx")
    finally:
        service.remove(force=True)
        holder.remove(force=True)
    thread.join(DEADLINE_S)
    assert not thread.is_alive()
