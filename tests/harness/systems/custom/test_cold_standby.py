"""Two servers share a lock, and only its holder listens."""

import pytest

import raftstorm
from raftstorm.client import Client, NotLeader
from tests.virtual_time import FakeSystem


@pytest.mark.virtual_time
def test_a_standby_that_does_not_listen_is_not_stuck_but_a_dead_server_is_no_standby(tmp_path):
    data, queue = {}, []

    def holder():
        return next((machine for machine, pid in queue if machine.pid == pid), None)

    class Store(Client):
        def connect(self):
            if self.node.control is not holder():
                raise NotLeader("not listening")

        def status(self):
            if self.node.control is not holder():
                raise ConnectionResetError
            return "leader"

        def read(self, key):
            self.status()
            return data.get(key)

        def write(self, key, value):
            self.status()
            data[key] = value

    class Pair(FakeSystem):
        async def boot(self, machine):
            queue.append((machine, machine.pid))

    (schedule := tmp_path / "kill.toml").write_text('[[fault]]\nat = 1\nfor = 2\nkind = "kill"\nnodes = ["leader"]\n')
    options = {"cluster": "local", "nodes": 2, "time_limit": 4, "schedule": str(schedule), "results": str(tmp_path)}
    run = raftstorm.run(system=Pair(Store), **options)
    assert run.verdict()["verdict"] == "valid"
    [_, killed, healing, _] = [event for event in run.history().nemesis if event.f == "kill"]
    polls = [poll for poll in run.statuses() if [poll["node"]] == killed.value["targets"]]
    assert "cold standby" not in [poll.get("role") for poll in polls if killed.time < poll["time"] < healing.time]
    assert polls[-1]["role"] == "cold standby"
