"""Without any setting, services reach nothing outside the run. The only outside here is a socket of the test's own."""

from __future__ import annotations

import json
import socket
from pathlib import Path

import pytest

from tests.end_to_end.processes import run
from tests.harness.systems.custom import dictionary

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("compose_installed")]
RUN = ("run", "--compose=compose.yml", "--system=system.py", "--nemesis=none", "--time-limit=1")


def test_a_start_that_needs_the_outside_fails_and_names_the_setting(tmp_path, node_image, engine):
    gateway = engine.networks.get("bridge").attrs["IPAM"]["Config"][0].get("Gateway", "172.17.0.1")
    with socket.create_server((gateway, 0)) as listener:
        host, port = listener.getsockname()
        server = f"import socket; socket.create_connection(({host!r}, {port}))\n{dictionary.SERVER}"
        command = ["python3", "-c", server.replace("127.0.0.1", "0.0.0.0"), "8080"]
        service = {"image": node_image, "command": command, "expose": [8080]}
        (tmp_path / "compose.yml").write_text(json.dumps({"services": {"db": service}}))
        (tmp_path / "system.py").write_text(Path(dictionary.__file__).read_text().partition("class Dictionary(")[0])

        code, _, errors = run(tmp_path, *RUN)
        message = " ".join(errors.rpartition("raftstorm: ")[2].split())
        assert code == 3, errors
        assert f"db was blocked from reaching {host}:{port}. To allow that, set block-outbound = false" in message
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()

        code, *output = run(tmp_path, *RUN, "--no-block-outbound")
        assert code == 0, output
        listener.accept()[0].close()
