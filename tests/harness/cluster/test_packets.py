"""Verification of packet faults, against fake nodes that use the real link model."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable
from itertools import permutations
from typing import Any, TypeVar

import pytest

from raftstorm.harness.errors import ControlError
from raftstorm.harness.nemesis import link_sets
from raftstorm.harness.node.capabilities import Evidence, Link, Packets
from raftstorm.harness.on_nodes.impairment import Impairment
from raftstorm.harness.shell import capabilities
from raftstorm.harness.shell.firewall import Chains, queue_rules
from raftstorm.harness.shell.packets import ShellPackets
from raftstorm.harness.shell.queueing import Queueing
from raftstorm.harness.world.gather import gather
from tests.harness.cluster.machines import Site

T = TypeVar("T")
THERE, BACK = Link("n1", "n2"), Link("n2", "n1")
HINDRANCES = {
    "loss": Impairment(loss=0.2),
    "duplicate": Impairment(duplicate=0.2),
    "corrupt": Impairment(corrupt=0.2),
    "reordering": Impairment(slow=0.2, slow_s=0.3),
    "delay": Impairment(delay_s=0.2),
    "jitter": Impairment(delay_s=0.2, jitter_s=0.1),
    "narrow": Impairment(bytes_per_s=20_000.0),
    "clogged": Impairment(clogged=True),
    "all": Impairment(loss=0.1, duplicate=0.1, corrupt=0.1, slow=0.2, slow_s=0.3, delay_s=0.1, jitter_s=0.05),
}


def do(site: Site, work: Callable[[Packets], Coroutine[Any, Any, T]]) -> T:
    packets = capabilities(site.world, site.nodes, site).packets
    assert packets is not None
    return site.world.run(work(packets))


def proven(evidence: Evidence) -> dict[str, Any]:
    assert evidence.effective, evidence.reason
    return evidence.details


def trouble(evidence: Evidence) -> str:
    assert not evidence.effective
    return str(evidence.reason)


@pytest.mark.parametrize("hindrance", HINDRANCES.values(), ids=HINDRANCES)
def test_injection_and_healing_are_verified(hindrance: Impairment) -> None:
    site = Site()
    links = link_sets.one_way(site.machines, site.machines)

    async def work(packets: Packets) -> None:
        begun = proven(await packets.impair("f1", links, hindrance))
        assert begun["links"].keys() == {f"{link.source}->{link.target}" for link in links}
        assert ("checksum_errors" in begun) == bool(hindrance.corrupt)
        proven(await packets.verify_active("f1"))
        assert "n2 still has the rules raftstorm-f1" in trouble(await packets.verify_healed())
        ended = proven(await packets.heal("f1"))
        assert all(node["packets"] and node["agent"] == "gone" for node in ended["nodes"].values())
        assert all(link["shown"] for link in ended["links"].values())
        proven(await packets.heal("f1"))
        proven(await packets.verify_healed())

    do(site, work)


def test_other_links_are_left_alone() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        proven(await packets.impair("f1", [THERE], Impairment(loss=1.0)))
        assert {name for name, machine in site.machines.items() if machine.agent is not None} == {"n2"}
        assert site["n2"].queues == {"raftstorm-f1": [site["n1"].address]}
        assert "cut" not in proven(await packets.heal("f1"))

    do(site, work)


def test_faults_may_be_lifted_at_once() -> None:
    """One node is slower than the others: what it is told last must not have what it was told before in it."""
    site = Site()
    links = link_sets.one_way(site.machines, site.machines)

    async def work(packets: Packets) -> None:
        for fault in ("f1", "f2", "f3"):
            proven(await packets.impair(fault, links, HINDRANCES["loss"]))
        site["n3"].slowness_s = 0.5
        calms = {fault: packets.heal(fault) for fault in ("f1", "f2", "f3")}
        for evidence in (await gather(site.world, calms, name="calm")).values():
            proven(evidence)
        proven(await packets.verify_healed())

    do(site, work)


def test_fault_is_removed_even_if_healing_is_unverified() -> None:
    """The next fault does not put it back, and it is looked at again."""
    site = Site()

    async def work(packets: Packets) -> None:
        proven(await packets.impair("f1", [THERE], HINDRANCES["loss"]))
        site.pinging_s = 0.05
        assert "n1->n2 is still impaired" in trouble(await packets.heal("f1"))
        proven(await packets.impair("f2", [THERE], HINDRANCES["duplicate"]))
        assert site["n2"].agent is not None
        assert [channel.impairment for channel in site["n2"].agent.values()] == [HINDRANCES["duplicate"]]
        proven(await packets.heal("f1"))
        assert "n1->n2 is still impaired" in trouble(await packets.heal("f2"))
        site.pinging_s = 0.0001
        assert proven(await packets.heal("f2"))["links"]["n1->n2"]["shown"]
        proven(await packets.verify_healed())

    do(site, work)


def test_failed_measurement_does_not_verify_healing() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        proven(await packets.impair("f1", [THERE], HINDRANCES["loss"]))
        site["n1"].reachable = False
        with pytest.raises(ControlError):
            await packets.heal("f1")
        site["n1"].reachable = True
        assert proven(await packets.heal("f1"))["links"]["n1->n2"]["shown"]

    do(site, work)


@pytest.mark.parametrize("order", list(permutations(["f1", "f2", "f3"])))
def test_faults_on_one_link_are_lifted_in_any_order(order: tuple[str, ...]) -> None:
    site = Site()
    faults = {"f1": HINDRANCES["delay"], "f2": HINDRANCES["loss"], "f3": HINDRANCES["duplicate"]}

    async def work(packets: Packets) -> None:
        for fault, hindrance in faults.items():
            proven(await packets.impair(fault, [THERE, BACK], hindrance))
        left = dict(faults)
        for fault in order:
            del left[fault]
            ended = proven(await packets.heal(fault))
            assert bool(ended["links"]) == (not left), "a link that others hinder cannot show that it is free"
            agent = site["n2"].agent
            now = agent[site["n1"].address].impairment.as_dict() if agent else {}
            expected = {name: value for each in left.values() for name, value in each.as_dict().items()}
            assert now == pytest.approx(expected)
        proven(await packets.verify_healed())

    do(site, work)


def test_rules_that_queue_nothing_are_ineffective() -> None:
    site = Site()
    site["n2"].deaf_filter = True
    begun = do(site, lambda packets: packets.impair("f1", [THERE, BACK], HINDRANCES["loss"]))
    assert "n1->n2 did not show loss" in trouble(begun)
    assert "n2->n1" not in trouble(begun)


def test_short_delay_is_ineffective() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        site["n2"].deaf_filter = True
        assert "n1->n2 takes 0.1 ms, not 200 ms or more" in trouble(
            await packets.impair("f1", [THERE], HINDRANCES["delay"])
        )

    do(site, work)


def test_corruption_needs_checksum_errors() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        proven(await packets.impair("f1", [THERE], Impairment(loss=0.3)))
        site["n2"].deaf_filter = True
        assert trouble(await packets.impair("f2", [THERE], Impairment(corrupt=0.3)))

    do(site, work)


def test_agent_crash_is_detected() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        proven(await packets.impair("f1", [THERE], HINDRANCES["delay"]))
        site["n2"].agent = None
        assert "n2: the packet agent exited unexpectedly" in trouble(await packets.verify_active("f1"))
        proven(await packets.heal("f1"))
        proven(await packets.verify_healed())

    do(site, work)


def test_leftover_rules_are_reported() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        proven(await packets.impair("f1", [THERE], HINDRANCES["delay"]))
        site["n2"].clinging_filter = True
        assert trouble(await packets.heal("f1")) == "n2 still has the rules of f1"
        site["n2"].clinging_filter = False
        proven(await packets.heal("f1"))

    do(site, work)


def test_clogged_links_are_not_measured() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        proven(await packets.impair("f1", [THERE], HINDRANCES["corrupt"]))
        proven(await packets.impair("f2", [THERE], HINDRANCES["clogged"]))
        begun = await packets.impair("f3", [THERE, Link("n1", "n3")], HINDRANCES["corrupt"])
        assert proven(begun)["clogged"] == ["n1->n2"]
        assert "other faults cut or clog all" in trouble(await packets.impair("f4", [THERE], HINDRANCES["loss"]))
        for fault in ("f2", "f4", "f1", "f3"):
            proven(await packets.heal(fault))
        proven(await packets.verify_healed())

    do(site, work)


def test_cut_links_are_not_mistaken_for_lossy() -> None:
    site = Site()
    offered = capabilities(site.world, site.nodes, site)

    async def work() -> None:
        assert offered.packets is not None
        assert offered.network is not None
        await offered.network.cut("f1", [THERE])
        begun = await offered.packets.impair("f2", [THERE, Link("n1", "n3")], HINDRANCES["loss"])
        assert proven(begun)["cut"] == ["n1->n2"]
        assert "other faults cut or clog all" in trouble(
            await offered.packets.impair("f3", [THERE], HINDRANCES["duplicate"])
        )
        for fault in ("f2", "f3"):
            proven(await offered.packets.heal(fault))
        proven(await offered.network.heal("f1"))
        proven(await offered.packets.verify_healed())

    site.world.run(work())


def test_total_loss_is_verified_alongside_other_faults() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        proven(await packets.impair("f1", [THERE], Impairment(delay_s=0.2)))
        proven(await packets.impair("f2", [THERE], Impairment(loss=1.0)))
        for fault in ("f1", "f2"):
            proven(await packets.heal(fault))
        proven(await packets.verify_healed())

    do(site, work)


class Letters(Chains):
    def of(self, fault: str) -> str:
        return f"raftstorm-abc-{fault}"

    def among(self, names: Iterable[str]) -> list[str]:
        return [name for name in names if name.startswith("raftstorm-abc-")]


def test_chains_of_other_runs_are_ignored() -> None:
    """And ports that are spared are left alone before anything is queued."""
    site = Site()
    site.machines["n2"].queues["raftstorm-f1"] = ["10.0.0.9"]
    queueing = Queueing({node.name: node for node in site.nodes}, chains=Letters(exempt_ports=[22, 8000]))
    packets = ShellPackets(site.world, site.nodes, queueing)

    async def main() -> None:
        proven(await packets.impair("f1", [THERE], Impairment(loss=0.5)))
        assert sorted(site.machines["n2"].queues) == ["raftstorm-abc-f1", "raftstorm-f1"]
        said = trouble(await packets.verify_healed())
        assert "raftstorm-abc-f1" in said
        assert "raftstorm-f1" not in said
        proven(await packets.heal("f1"))
        proven(await packets.verify_healed())
        assert sorted(site.machines["n2"].queues) == ["raftstorm-f1"]

    site.world.run(main())


def test_spared_ports_pass_before_anything_is_queued() -> None:
    rules = queue_rules("raftstorm-f1", ["10.0.0.2"], 7, exempt_ports=[22, 8000]).splitlines()
    queued = next(number for number, rule in enumerate(rules) if "NFQUEUE" in rule)
    for port in (22, 8000):
        for end in ("sport", "dport"):
            assert any(f"-p tcp --{end} {port} -j RETURN" in rule for rule in rules[:queued])
    assert not any("22" in rule for rule in queue_rules("raftstorm-f1", ["10.0.0.1"], 7).splitlines())
