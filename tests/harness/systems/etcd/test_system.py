"""etcd's configuration, status and state hash."""

from __future__ import annotations

import json
from typing import Any

import pytest

from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node import CommandResult, Node
from raftstorm.harness.plugins.node.layout import under
from raftstorm.harness.plugins.session import unsupported_capabilities
from raftstorm.harness.plugins.system import PreparesFinalReads, ReplicaSummary, Status
from raftstorm.harness.run.planning import build_experiment
from raftstorm.harness.systems.etcd import SYSTEM
from raftstorm.harness.systems.etcd.requester import Requester
from raftstorm.harness.systems.etcd.status import wait_until_applied
from raftstorm.harness.systems.etcd.system import configuration
from raftstorm.harness.world.virtual import VirtualWorld
from tests.fake_agent import Launcher
from tests.harness.systems.etcd.fake import SILENCE, Error, FakeEtcd, done, kvs, node, pair


class FakeControl(Launcher):
    def __init__(self) -> None:
        super().__init__(71)
        self.files: dict[str, bytes] = {}
        self.commands: list[str] = []

    async def run(self, command: str, *, input: bytes = b"", timeout_s: float = 10.0) -> CommandResult:
        self.commands.append(command)
        return CommandResult(0, "71\n", "")

    async def read_file(self, path: str) -> bytes:
        raise NotImplementedError

    async def write_file(self, path: str, data: bytes, *, mode: int = 0o644) -> None:
        self.files[path] = data


def nodes() -> list[Node]:
    return [Node(f"n{n}", "127.0.0.1", 32000 + n, f"10.0.0.{n}:7000", FakeControl()) for n in (1, 2)]


def test_configuration_lists_all_members() -> None:
    raft_status = configuration(nodes()[1], nodes())
    assert raft_status["name"] == "n2"
    assert raft_status["initial-cluster"] == "n1=http://10.0.0.1:7000,n2=http://10.0.0.2:7000"
    assert raft_status["initial-advertise-peer-urls"] == "http://10.0.0.2:7000"
    assert raft_status["listen-client-urls"] == "http://0.0.0.0:8000"
    assert raft_status["enable-grpc-gateway"] is True


def test_configuration_follows_the_layout() -> None:
    layout = under("/somewhere/n1", listen="127.0.0.5", client_port=8101, peer_port=7101)
    one = Node("n1", "127.0.0.1", 8101, "127.0.0.9:7201", FakeControl(), layout)
    raft_status = configuration(one, [one])
    assert raft_status["data-dir"] == "/somewhere/n1/data/etcd"
    assert raft_status["listen-peer-urls"] == "http://127.0.0.5:7101"
    assert raft_status["initial-advertise-peer-urls"] == "http://127.0.0.9:7201"


def test_installing_and_starting() -> None:
    cluster = nodes()

    async def main() -> int:
        await SYSTEM.install(cluster, {"source": None, "bug": None})
        return await SYSTEM.start(cluster[0])

    assert VirtualWorld().run(main()) == 71
    control = cluster[0].control
    assert isinstance(control, FakeControl)
    assert json.loads(control.files["/etc/raftstorm/etcd.json"])["name"] == "n1"
    assert control.starts[0].command[-3:] == ["etcd", "--config-file", "/etc/raftstorm/etcd.json"]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"source": "/tmp"}, "--system etcd does not support --node-source"),
        ({"bug": "lies"}, "no bug of etcd named 'lies'"),
    ],
)
def test_options_that_etcd_does_not_have(options: dict[str, Any], message: str) -> None:
    with pytest.raises(BadInput, match=message):
        SYSTEM.check(options)


def raft_status(state: str, leader: str) -> dict[str, Any]:
    raft = {"id": "b", "term": 4, "commit": 9, "lead": leader, "raftState": f"State{state}", "applied": 8}
    return {"cmdline": ["etcd"], "raft.status": raft}


MEMBERS = {"members": [{"ID": "11", "name": "n1"}, {"ID": "22", "name": "n2"}, {"ID": "33", "isLearner": True}]}


@pytest.mark.parametrize(
    ("responses", "status"),
    [
        ([raft_status("Leader", "b"), MEMBERS], ("leader", "n1")),
        ([raft_status("Follower", "16"), MEMBERS], ("follower", "n2")),
        ([raft_status("Candidate", "0"), MEMBERS], ("candidate", None)),
        ([raft_status("Follower", "21"), MEMBERS], ("follower", None)),
        ([raft_status("Follower", "16"), Error("etcdserver: rpc not supported for learner")], ("follower", None)),
        ([Error("not found", 404)], None),
        ([SILENCE], None),
        ([{}, MEMBERS], None),
    ],
)
def test_status(responses: list[Any], status: tuple[str, str | None] | None) -> None:
    world = VirtualWorld()
    FakeEtcd(world, responses)

    async def main() -> Status | None:
        return await SYSTEM.status(world, node(), timeout_s=1.0)

    seen = world.run(main())
    members = {"voters": ["n1", "n2"], "learners": ["21"]} if responses[-1] is MEMBERS else {}
    assert seen == (
        status and Status(id="n1", term=4, role=status[0], leader=status[1], commit=9, applied=8, **members)
    )


def test_version() -> None:
    world = VirtualWorld()
    FakeEtcd(world, [])
    assert world.run(SYSTEM.version(world, node(), timeout_s=1.0)) == "3.4.23"


def test_clock_faults_are_a_default_and_disk_faults_are_refused() -> None:
    assert set(unsupported_capabilities(SYSTEM)) == {"disks"}
    assert "clock" in build_experiment({"system": "etcd"}).nemesis
    with pytest.raises(BadInput, match="--system etcd cannot do disk faults: etcd panics"):
        build_experiment({"system": "etcd", "nemesis": "disk,kill"})


@pytest.mark.parametrize(
    ("indexes", "state"),
    [
        (["71", "71"], {"the store": ReplicaSummary(71, {"revision": 40, "hash": 1234})}),
        (["71", "72"], None),
        (["71", Error("etcdserver: server stopped")], None),
    ],
    ids=["settled", "still applying", "ends"],
)
def test_state_is_reported_once_the_index_is_stable(indexes: list[Any], state: Any) -> None:
    before, after = ({"raftAppliedIndex": one} if isinstance(one, str) else one for one in indexes)
    world = VirtualWorld()
    etcd = FakeEtcd(world, [before, {"header": {"revision": "40"}, "hash": 1234}, after], {"etcdserver": "3.5.10"})
    assert world.run(SYSTEM.state(world, node(), timeout_s=1.0)) == state
    assert etcd.requests[1].path == "/v3/maintenance/hashkv"


@pytest.mark.parametrize("version", ["3.4.23", "3.5.9"])
def test_without_hashkv_the_members_own_keys_are_hashed(version: str) -> None:
    def state(value: str) -> Any:
        world, index = VirtualWorld(), {"raftAppliedIndex": "71"}
        etcd = FakeEtcd(world, [index, done(40, **kvs(pair("k", value))), index], {"etcdserver": version})
        result = world.run(SYSTEM.state(world, node(), timeout_s=1.0))
        assert (etcd.requests[1].path, etcd.requests[1].body["serializable"]) == ("/v3/kv/range", True)
        return result

    assert state("1") == state("1") != state("2")


@pytest.mark.parametrize("response", [{"count": "0"}, Error("etcdserver: request timed out")])
def test_a_linearizable_read_waits_for_the_store_before_the_final_reads(response):
    world = VirtualWorld(0)
    server = FakeEtcd(world, [response])
    world.run(wait_until_applied(Requester(world, node(), timeout_s=2)))
    [request] = server.requests
    assert request.path == "/v3/kv/range"
    assert not request.body.get("serializable")
    assert isinstance(SYSTEM, PreparesFinalReads)
