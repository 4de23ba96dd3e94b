"""A server that exits by itself under `doctor`."""

from pathlib import Path

import pytest

from raftstorm.harness.cli.app import main
from raftstorm.harness.doctor import cluster

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("in_tmp_path")]

SYSTEM = '''
import json, socket
from raftstorm.client import Client, ClientSystem, parameter, start_server

SERVER = """
import os, pathlib, socket, sys
port, bug, data = sys.argv[1:]
os.chdir(data)
starts = len(list(pathlib.Path().glob("start-*")))
pathlib.Path(f"start-{starts}").write_text("started")
if bug == "never-restarts" and starts:
    sys.exit("corrupt log")
server = socket.create_server(("127.0.0.1", int(port)))
while True:
    with server.accept()[0] as connection:
        key, _, value = connection.recv(999).decode().partition(" ")
        if value:
            pathlib.Path(key).write_text(value)
        if key:
            connection.sendall(pathlib.Path(key).read_bytes() if os.path.exists(key) else b"null")
"""

class Store(Client):
    bug = parameter("")

    def read(self, key):
        with socket.create_connection((self.host, self.port), self.timeout) as connection:
            connection.sendall(key.encode())
            return json.loads(connection.recv(999))

    def write(self, key, value):
        self.read(f"{key} {value}")

class System(ClientSystem):
    async def start(self, node):
        layout = node.layout
        arguments = [str(layout.client_port), self.client.bug, layout.data]
        return await start_server(node, [layout.python, "-c", SERVER, *arguments])

SYSTEM = System(Store)
'''


def raftstorm(arguments):
    Path("system.py").write_text(SYSTEM)
    with pytest.raises(SystemExit) as stopped:
        main([*arguments.split(), "--system=system.py", "--cluster=local", "--nodes=1"])
    return stopped.value.code


def test_doctor_keeps_the_evidence_of_a_cluster_that_does_not_come_back(monkeypatch, capsys):
    monkeypatch.setattr(cluster, "startup_timeout_s", lambda system: 1)
    assert raftstorm("doctor --param=bug=never-restarts --nemesis=kill") != 0
    assert "may have a bug" in " ".join(capsys.readouterr().out.split())
    [kept] = Path("results/runs").glob("doctor-*")
    assert 'kind = "kill"' in (kept / "schedule.toml").read_text()
    assert (kept / "nodes/n1/data/start-0").exists()
