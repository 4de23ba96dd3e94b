"""Faults in a cluster of three database nodes, five nodes of a lock service and one proxy."""

from dataclasses import replace
from random import Random
from types import SimpleNamespace

import msgspec
import pytest

import raftstorm
from raftstorm.checkers.history import History
from raftstorm.harness import plugins
from raftstorm.harness.doctor.roles import check_roles
from raftstorm.harness.errors import BadInput, CannotRun
from raftstorm.harness.nemesis import leadership
from raftstorm.harness.nemesis.by_role import by_role
from raftstorm.harness.nemesis.commands import load_kinds
from raftstorm.harness.nemesis.nemesis import QuorumRecovery
from raftstorm.harness.plugins.fault import ClusterView, NoTarget, all_variants
from raftstorm.harness.plugins.node import CommandResult
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.plugins.topology import Topology, TopologyNode, with_role_leaders
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.schedules.from_history import script_from_history
from raftstorm.harness.steering import parser
from raftstorm.harness.systems.raft.system import RaftSystem
from raftstorm.harness.world.virtual import VirtualWorld
from raftstorm.results.storage.replay_command import replay_command
from tests.results.cause.story import fault

PG, ETCD = ("pg1", "pg2", "pg3"), ("e1", "e2", "e3", "e4", "e5")
ROLES = {"etcd": ETCD, "pg": PG, "proxy": ("proxy",)}
TOPOLOGY = Topology(TopologyNode(name, role, role == "pg") for role, names in ROLES.items() for name in names)
VIEW = ClusterView(tuple(TOPOLOGY.names), "pg2", deposed="pg1")
PLAIN = load_kinds(plugins.names("fault"))
KINDS = by_role(PLAIN, TOPOLOGY)


def plans(kind, variant):
    return [KINDS[kind].plan(variant, VIEW, Random(seed)) for seed in range(40)]


def links(left, right):
    return {link for a in left for b in right if a != b for link in ((a, b), (b, a))}


@pytest.mark.parametrize(
    ("variant", "nodes", "sizes"),
    [
        ("minority", PG, {1}),
        ("majority", PG, {2}),
        ("followers", ("pg1", "pg3"), {2}),
        ("all@pg", PG, {3}),
        ("minority@etcd", ETCD, {1, 2}),
        ("majority@etcd", ETCD, {3, 4}),
    ],
)
def test_targets_are_counted_within_a_role(variant, nodes, sizes):
    targets = [plan.targets for plan in plans("kill", variant)]
    assert ({node for each in targets for node in each}, set(map(len, targets))) == (set(nodes), sizes)


@pytest.mark.parametrize(("variant", "side"), [("isolate-leader", ["pg2"]), ("tier@etcd", ETCD)])
def test_isolation_cuts_the_links_to_every_role(variant, side):
    assert plans("partition", variant)[0].links == links(side, set(VIEW.nodes) - set(side))


@pytest.mark.heavy
@pytest.mark.parametrize("kind", KINDS)
def test_every_variant_for_a_role_has_a_target(kind):
    for variant in all_variants(KINDS[kind]):
        if "@" in variant and not variant.endswith("@pg"):
            assert all(plan.targets or kind == "trigger" for plan in plans(kind, variant)[:5])


def test_random_faults_cover_every_role_that_the_kind_applies_to():
    def roles(kind):
        return {variant.partition("@")[2] for variant in kind.variants}

    assert roles(KINDS["kill"]) == {"", "etcd", "proxy"}
    assert roles(KINDS["membership"]) == {""}
    assert "leader@etcd" not in KINDS["kill"].variants
    chosen = by_role(PLAIN, TOPOLOGY, ["kill@etcd", "pause@pg", "pause@proxy"])
    assert (roles(chosen["kill"]), roles(chosen["pause"])) == ({"etcd"}, {"pg", "proxy"})
    with pytest.raises(BadInput, match="membership faults cannot target the role etcd"):
        by_role(PLAIN, TOPOLOGY, ["membership@etcd"])


@pytest.mark.parametrize(("busy", "lost"), [(["pg1", "e1", "e2"], False), (PG[:2], True), (ETCD[:3], True)])
def test_each_role_has_its_own_quorum(busy, lost):
    view = ClusterView(VIEW.nodes, busy=frozenset(busy), topology=TOPOLOGY)
    assert QuorumRecovery().needed(view, 0) is lost


def test_corruption_spares_a_majority_of_each_role():
    assert KINDS["disk"].from_schedule({"nodes": ["pg1", "e1", "e2"], "shape": "bit-flip"}, VIEW)
    with pytest.raises(BadInput, match="majority stays intact"):
        KINDS["disk"].from_schedule({"nodes": ["pg1", "pg2"], "shape": "bit-flip"}, VIEW)
    with pytest.raises(NoTarget):
        KINDS["disk"].plan("bit-flip-one@proxy", VIEW, Random(0))


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("kill etcd", set(ETCD)),
        ("kill follower-1 follower-2", {"pg1", "pg3"}),
        ("pause leader pg", set(PG)),
        ("partition pg / etcd", links(PG, ETCD)),
        ("cut leader etcd", links(["pg2"], ETCD)),
        ("delay leader 10ms", links(["pg2"], VIEW.nodes)),
        ("delay pg 10ms", links(PG, [*ETCD, "proxy"])),
    ],
)
def test_a_role_stands_for_its_nodes(command, expected):
    request = parser.fault(command.split(), KINDS, VIEW.nodes, TOPOLOGY)
    injection = KINDS[request.kind].from_schedule(request.exact, VIEW)
    assert set(getattr(injection, "links", injection.targets)) == expected


class WithArbiter(RaftSystem):
    def assign_roles(self, nodes):
        return [*nodes[:-1], msgspec.structs.replace(nodes[-1], role="arbiter", clients=False)]


@pytest.mark.heavy
@pytest.mark.parametrize("faults", [None, 'variant = "one@arbiter"', 'nodes = ["arbiter"]'])
def test_a_run_kills_only_the_chosen_role(faults, tmp_path):
    (schedule := tmp_path / "kill.toml").write_text(f'[[fault]]\nat = 1\nfor = 0.3\nkind = "kill"\n{faults}\n')
    options = {"schedule": str(schedule)} if faults else {"nemesis": "kill@arbiter", "nemesis_interval": 0.5}
    folder = raftstorm.run(
        cluster="sim", system=WithArbiter, nodes=3, time_limit=3, rate=20, seed=1, results=str(tmp_path), **options
    )
    kills = [event for event in folder.history().nemesis if event.f == "kill" and event.type == "ok"]
    assert {tuple(event.value["targets"]) for event in kills} == {("n3",)}
    assert [row["kind"] for row in folder.verdict()["faults"]] == ["kill"]
    assert "--nemesis" not in replay_command(folder.path)  # that flag would discard the recorded faults


def test_one_role_changes_nothing_and_an_unknown_one_is_refused():
    assert read_plan({"nemesis": "kill"}).kinds["kill"] is PLAIN["kill"]
    with pytest.raises(BadInput, match="no role named 'etcd'"):
        read_plan({"nemesis": "kill@etcd"})


LED = with_role_leaders(TOPOLOGY, ["etcd"])
SIDECARS = Topology([TopologyNode("r1", sidecars=("s1",)), TopologyNode("master")])


def targets_of(command, topology, view):
    kinds = by_role(PLAIN, topology)
    request = parser.fault(command.split(), kinds, view.nodes, topology)
    kind = kinds[request.kind]
    injection = (
        kind.from_schedule(request.exact, view) if request.exact else kind.plan(request.variant, view, Random(0))
    )
    return set(getattr(injection, "links", injection.targets))


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("kill leader@etcd", {"e4"}),
        ("kill primary@etcd master", {"e4", "pg2"}),
        ("kill primary", {"pg2"}),
        ("kill nodes=leader@pg,follower-4@etcd", {"pg2", "e5"}),
        ("pause followers@etcd", {"e1", "e2", "e3", "e5"}),
        ("cut primary leader@etcd", links(["pg2"], ["e4"])),
    ],
)
def test_a_role_without_clients_can_have_a_leader(command, expected):
    assert targets_of(command, LED, replace(VIEW, role_leaders={"etcd": "e4"})) == expected


def test_the_leader_of_a_role_needs_a_command_that_has_found_it():
    with pytest.raises(NoTarget):
        targets_of("kill leader@etcd", LED, VIEW)
    with pytest.raises(BadInput, match="leader_commands"):
        targets_of("kill leader@etcd", TOPOLOGY, VIEW)
    with pytest.raises(BadInput, match="pg has clients"):
        with_role_leaders(TOPOLOGY, ["pg"])


@pytest.mark.parametrize(("rounds", "leader"), [([["e2"]], "e2"), ([["e2"], []], None), ([["e1"], ["e1", "e3"]], "e3")])
def test_the_node_on_which_the_command_succeeds_leads(rounds, leader, monkeypatch):
    async def run_command(node, command, timeout_s):
        assert command == "am-i-leader"
        if node.name == "e5":
            raise CannotRun("it is down")
        return CommandResult(int(node.name not in claims), "", "")

    monkeypatch.setattr(leadership, "run_beside_server", run_command)
    world, system = VirtualWorld(1), SimpleNamespace(leader_commands={"etcd": "am-i-leader"})
    known = leadership.Leadership(world, system, [SimpleNamespace(name=name) for name in VIEW.nodes], dict)
    known.record("pg1", Status(role="leader"), {"node": "pg1", "time": 0})
    known.expect_faults()
    for claims in rounds:  # noqa: B007 - run_command reads it
        world.run(known.find_role_leaders(["etcd"], replace(VIEW, topology=LED)))
    assert known.refine(VIEW).role_leaders.get("etcd") == leader

    async def diagnose():
        return {check.item: check.ok async for check in check_roles(replace(VIEW, topology=LED), known)}

    assert world.run(diagnose())["role etcd"] is (leader is not None)


@pytest.mark.parametrize(
    ("command", "expected"), [("kill s1", {"s1"}), ("pause r1 s1", {"r1", "s1"}), ("kill master", {"master"})]
)
def test_a_command_can_name_a_sidecar_or_a_node_that_is_called_master(command, expected):
    assert targets_of(command, SIDECARS, ClusterView(("r1", "master"), "r1")) == expected


def test_a_sidecar_has_no_links_and_is_not_killed_twice():
    with pytest.raises(BadInput, match="shares the network of r1"):
        targets_of("isolate s1", SIDECARS, ClusterView(("r1", "master")))
    with pytest.raises(NoTarget):
        targets_of("kill s1", SIDECARS, ClusterView(("r1", "master"), busy=frozenset({"s1"})))


@pytest.mark.parametrize(
    ("kind", "value", "expected"),
    [
        ("kill", {"variant": "leader@etcd", "targets": ["e1"]}, {"nodes": ["leader@etcd"]}),
        ("kill", {"variant": "one@etcd", "targets": ["e1"]}, {"nodes": ["e1"]}),
        (
            "partition",
            {"variant": "isolate-leader@etcd", "groups": [["e1"], ["e2"]], "cut": ["e1->e2", "e2->e1"]},
            {"groups": [["leader@etcd"]]},
        ),
    ],
)
def test_a_replay_hits_whichever_node_leads_the_role(kind, value, expected):
    [replayed] = script_from_history(History(fault(kind, 10, 50, **value)), begins_ns=0, ends_ns=10**9).faults
    assert replayed.exact == expected


APPLICATION = Topology(
    [
        *(TopologyNode(name, "api", stateless=True, diskless=True) for name in ("api1", "api2")),
        TopologyNode("db", "db", clients=False),
        *(TopologyNode(name, "etcd", clients=False) for name in ETCD[:3]),
    ]
)


@pytest.mark.parametrize(("busy", "lost"), [({"db"}, False), ({"api1", "api2"}, False), ({"e1", "e2"}, True)])
def test_a_role_of_one_node_or_without_data_has_no_quorum(busy, lost):
    view = ClusterView(tuple(APPLICATION.names), busy=frozenset(busy), topology=APPLICATION)
    assert QuorumRecovery().needed(view, 0) == lost


def test_disk_faults_pass_over_nodes_without_a_data_directory():
    kinds, view = by_role(PLAIN, APPLICATION), ClusterView(tuple(APPLICATION.names))
    assert {variant.partition("@")[2] for variant in kinds["disk"].variants} == {"db", "etcd"}
    assert {variant.partition("@")[2] for variant in kinds["power"].variants} == {"", "db", "etcd"}
    with pytest.raises(BadInput, match="cannot target the role api"):
        by_role(PLAIN, APPLICATION, ["disk@api"])
    with pytest.raises(BadInput, match="api1 has no data directory"):
        kinds["disk"].from_schedule({"nodes": ["api1"], "shape": "full"}, view)
