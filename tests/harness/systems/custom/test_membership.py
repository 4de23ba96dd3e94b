"""Membership faults through a client's methods, against a cluster that exists only as member lists."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from raftstorm.client import Client, Node, NotLeader, ServiceSystem, start_server
from raftstorm.harness.errors import BadInput, PluginError
from raftstorm.harness.plugins.session import unsupported_capabilities
from raftstorm.harness.systems.custom import membership
from raftstorm.harness.world.real import RealWorld
from tests.fake_agent import Launcher

NAMES = ("n1", "n2", "n3")


@pytest.fixture(autouse=True)
def no_delays(monkeypatch):
    monkeypatch.setattr(membership, "POLL_INTERVAL_S", 0)


class Plain(Client):
    def read(self, key): ...
    def write(self, key, value): ...


@pytest.fixture
def cluster():
    class Cluster(Plain):
        """Only n3 accepts removals."""

        current, steps = set(NAMES), []

        def members(self):
            return self.current

        def remove_member(self, node):
            if self.node.name != "n3":
                raise NotLeader
            self.current.remove(node.name)
            self.steps.append("remove")

        def add_member(self, node):
            self.current.add(node.name)
            self.steps.append("add")

    return Cluster


def play(client, *calls):
    """Returns the evidence of each call, which is a method of `Membership` followed by its arguments."""

    async def start(node):
        client.steps.append("start")
        return 1

    async def reset(environment):
        client.steps.append(environment)

    async def execute():
        server = SimpleNamespace(start=start, reset=reset)
        nodes = [Node(name, "127.0.0.1", 0, "", Launcher(), server=server) for name in NAMES]
        capability = client.as_system().membership(RealWorld(0), nodes)
        return [await getattr(capability, method)(*arguments) for method, *arguments in calls]

    return asyncio.run(execute())


def test_the_leader_is_removed_and_rejoins_empty(cluster):
    cluster.rejoins_empty, cluster.data_directory, cluster.join_environment = True, "/data", {"STATE": "existing"}
    calls = [("remove", "f1", ["n3"]), ("verify_healed",), ("remove", "f2", ["n1"]), ("restore", "f2")]
    evidence = play(cluster, *calls, ("restore", "f1"), ("restore", "f1"), ("verify_healed",))
    assert [each.effective for each in evidence] == [True, False, False, True, True, True, True]
    assert (evidence[0].details["members"], evidence[4].details["members"]) == (["n1", "n2"], list(NAMES))
    assert cluster.steps == ["remove", {"STATE": "existing"}, "add", "start"]


def test_a_request_that_times_out_is_repeated(cluster):
    remove = cluster.remove_member

    def time_out_once(self, node):
        cluster.remove_member = remove
        raise TimeoutError

    cluster.remove_member = time_out_once
    assert all(each.effective for each in play(cluster, ("remove", "f1", ["n1"]), ("restore", "f1")))
    assert cluster.steps == ["remove", "add", "start"]


@pytest.mark.parametrize(
    ("method", "replacement"),
    [("remove_member", lambda self, node: None), ("members", lambda self: [f"{name}:80" for name in self.current])],
)
def test_only_the_member_lists_are_evidence(cluster, monkeypatch, method, replacement):
    monkeypatch.setattr(membership, "STEP_TIMEOUT_S", 0.1)
    setattr(cluster, method, replacement)
    [evidence] = play(cluster, ("remove", "f1", ["n1"]))
    assert not evidence.effective
    assert "members() returned {'n2': ['n1" in evidence.reason


def test_mistakes_in_the_client_are_explained(cluster):
    assert "membership" in unsupported_capabilities(Plain.as_system())
    assert "membership" not in unsupported_capabilities(cluster.as_system())
    cluster.remove_member = lambda self, node: {}[node.name]
    with pytest.raises(PluginError, match=r"remove_member\(\) failed on n2: KeyError: 'n1' \(at .*test_membership.py"):
        play(cluster, ("remove", "f1", ["n1"]))
    cluster.rejoins_empty = True
    with pytest.raises(BadInput, match="data_directory"):
        cluster.as_system()
    del cluster.members
    with pytest.raises(BadInput, match=r"also needs members\(\)"):
        cluster.as_system()


@pytest.mark.parametrize("method", ["add_learner", "promote_learner"])
def test_one_method_for_learners_is_not_used_without_the_other(cluster, method):
    setattr(cluster, method, lambda self, node: None)
    assert cluster.as_system().membership(RealWorld(0), []).change_kinds == ["remove_member", "add_member"]


def test_join_environment_reaches_the_start_command_of_a_service(cluster):
    class Installed(ServiceSystem):
        start_command, stop_command, pid_file, data_directory = "serve", "stop", "/pid", "/data"

    cluster.rejoins_empty, cluster.join_environment = True, {"STATE": "existing"}
    (system := Installed(cluster)).check({})
    node = Node("n1", "127.0.0.1", 0, "", Launcher(7), join_environment=cluster.join_environment)
    asyncio.run(system.start(node))
    assert node.command[-1] == "export STATE=existing; serve"


def test_join_environment_reaches_a_server_without_a_compose_file(cluster):
    async def execute():
        node = Node("n1", "127.0.0.1", 0, "", control)
        await start_server(node, ["server"], environment={"STATE": "new"})
        await cluster.as_system().membership(RealWorld(0), [node]).empty("n1")
        await start_server(node, ["server"], environment={"STATE": "new"})

    control = Launcher(7)
    cluster.rejoins_empty, cluster.data_directory, cluster.join_environment = True, "/data", {"STATE": "existing"}
    asyncio.run(execute())
    commands = [start.command for start in control.starts]
    assert ("STATE=new" in commands[0], "STATE=existing" in commands[-1], "STATE=new" in commands[-1]) == (
        True,
        True,
        False,
    )
