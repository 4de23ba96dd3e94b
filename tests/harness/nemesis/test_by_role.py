"""Faults in a cluster of three database nodes, five nodes of a lock service and one proxy."""

from random import Random

import msgspec
import pytest

import raftstorm
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.by_role import by_role
from raftstorm.harness.nemesis.commands import load_kinds
from raftstorm.harness.nemesis.nemesis import QuorumRecovery
from raftstorm.harness.plugins.fault import ClusterView, NoTarget, all_variants
from raftstorm.harness.plugins.topology import Topology, TopologyNode
from raftstorm.harness.run.config.loading import read_plan
from raftstorm.harness.run.steering import parser
from raftstorm.harness.systems.raft.system import RaftSystem
from raftstorm.results.storage.replay_command import replay_command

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
