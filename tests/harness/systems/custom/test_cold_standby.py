"""Two servers share a lock, and only its holder listens."""

import socket

import pytest

import raftstorm
from raftstorm.client import Client, ClientSystem, NotLeader, start_server

SERVER = """
import fcntl, socket, sys
fcntl.flock(lock := open(sys.argv[2], "w"), fcntl.LOCK_EX)
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while True:
    server.accept()[0].close()
"""


@pytest.mark.processes
def test_a_standby_that_does_not_listen_is_not_stuck_but_a_dead_server_is_no_standby(tmp_path):
    data = {}

    class Store(Client):
        def connect(self):
            try:
                socket.create_connection((self.host, self.port)).close()
            except OSError:
                raise NotLeader("not listening") from None

        def status(self):
            socket.create_connection((self.host, self.port)).close()
            return "leader"

        def read(self, key):
            self.status()
            return data.get(key)

        def write(self, key, value):
            self.status()
            data[key] = value

    class Pair(ClientSystem):
        async def start(self, node):
            arguments = [str(node.layout.client_port), str(tmp_path / "lock")]
            return await start_server(node, [node.layout.python, "-c", SERVER, *arguments])

    (schedule := tmp_path / "kill.toml").write_text('[[fault]]\nat = 1\nfor = 2\nkind = "kill"\nnodes = ["leader"]\n')
    options = {"cluster": "local", "nodes": 2, "time_limit": 4, "schedule": str(schedule), "results": str(tmp_path)}
    run = raftstorm.run(system=Pair(Store), **options)
    assert run.verdict()["verdict"] == "valid"
    [_, killed, healing, _] = [event for event in run.history().nemesis if event.f == "kill"]
    polls = [poll for poll in run.statuses() if [poll["node"]] == killed.value["targets"]]
    assert "cold standby" not in [poll.get("role") for poll in polls if killed.time < poll["time"] < healing.time]
    assert polls[-1]["role"] == "cold standby"
