"""Verification of packet faults, against fake nodes that use the real link model."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable
from itertools import permutations
from typing import Any, TypeVar

import pytest

from raftstorm.harness.errors import ControlError
from raftstorm.harness.nemesis import partition_shapes
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.plugins.node.capabilities import Evidence, Link, Packets
from raftstorm.harness.shell import capabilities
from raftstorm.harness.shell.firewall import PREROUTING_CHAIN, Chains, queueing_chain
from raftstorm.harness.shell.nfqueue_rules import Queueing
from raftstorm.harness.shell.packet_faults import ShellPackets, missing_effect
from raftstorm.harness.world.sync import gather
from tests.harness.shell.fake_nodes import Site

T = TypeVar("T")
FORWARD, REVERSE = Link("n1", "n2"), Link("n2", "n1")
IMPAIRMENTS = {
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


def verified(evidence: Evidence) -> dict[str, Any]:
    assert evidence.effective, evidence.reason
    return evidence.details


def failure_reason(evidence: Evidence) -> str:
    assert not evidence.effective
    return str(evidence.reason)


@pytest.mark.heavy
@pytest.mark.parametrize("impairment", IMPAIRMENTS.values(), ids=IMPAIRMENTS)
def test_injection_and_healing_are_verified(impairment: Impairment) -> None:
    site = Site()
    links = partition_shapes.one_way(site.machines, site.machines)

    async def work(packets: Packets) -> None:
        begun = verified(await packets.impair("f1", links, impairment))
        assert begun["links"].keys() == {f"{link.source}->{link.target}" for link in links}
        assert ("checksum_errors" in begun) == bool(impairment.corrupt)
        verified(await packets.verify_active("f1"))
        assert "n2 still has the rules raftstorm-f1" in failure_reason(await packets.verify_healed())
        ended = verified(await packets.heal("f1"))
        assert all(node["packets"] and node["agent"] == "gone" for node in ended["nodes"].values())
        assert all(link["shown"] for link in ended["links"].values())
        verified(await packets.heal("f1"))
        verified(await packets.verify_healed())

    do(site, work)


def test_other_links_are_left_alone() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        verified(await packets.impair("f1", [FORWARD], Impairment(loss=1.0)))
        assert {name for name, machine in site.machines.items() if machine.agent is not None} == {"n2"}
        assert site["n2"].queues == {"raftstorm-f1": [site["n1"].address]}
        assert "cut" not in verified(await packets.heal("f1"))

    do(site, work)


def test_concurrent_healing() -> None:
    """A slow node's last update must not restore the impairments of an earlier one."""
    site = Site()
    links = partition_shapes.one_way(site.machines, site.machines)

    async def work(packets: Packets) -> None:
        for fault in ("f1", "f2", "f3"):
            verified(await packets.impair(fault, links, IMPAIRMENTS["loss"]))
        site["n3"].slowness_s = 0.5
        calms = {fault: packets.heal(fault) for fault in ("f1", "f2", "f3")}
        for evidence in (await gather(site.world, calms, name="calm")).values():
            verified(evidence)
        verified(await packets.verify_healed())

    do(site, work)


def test_fault_is_removed_even_if_healing_is_unverified() -> None:
    """The next fault does not restore it, and it is verified again later."""
    site = Site()

    async def work(packets: Packets) -> None:
        verified(await packets.impair("f1", [FORWARD], IMPAIRMENTS["loss"]))
        site.pinging_s = 0.05
        assert "n1->n2 is still impaired" in failure_reason(await packets.heal("f1"))
        verified(await packets.impair("f2", [FORWARD], IMPAIRMENTS["duplicate"]))
        assert site["n2"].agent is not None
        assert [channel.impairment for channel in site["n2"].agent.values()] == [IMPAIRMENTS["duplicate"]]
        verified(await packets.heal("f1"))
        assert "n1->n2 is still impaired" in failure_reason(await packets.heal("f2"))
        site.pinging_s = 0.0001
        assert verified(await packets.heal("f2"))["links"]["n1->n2"]["shown"]
        verified(await packets.verify_healed())

    do(site, work)


def test_failed_measurement_does_not_verify_healing() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        verified(await packets.impair("f1", [FORWARD], IMPAIRMENTS["loss"]))
        site["n1"].reachable = False
        with pytest.raises(ControlError):
            await packets.heal("f1")
        site["n1"].reachable = True
        assert verified(await packets.heal("f1"))["links"]["n1->n2"]["shown"]

    do(site, work)


@pytest.mark.heavy
@pytest.mark.parametrize("order", list(permutations(["f1", "f2", "f3"])))
def test_faults_on_one_link_are_lifted_in_any_order(order: tuple[str, ...]) -> None:
    site = Site()
    faults = {"f1": IMPAIRMENTS["delay"], "f2": IMPAIRMENTS["loss"], "f3": IMPAIRMENTS["duplicate"]}

    async def work(packets: Packets) -> None:
        for fault, impairment in faults.items():
            verified(await packets.impair(fault, [FORWARD, REVERSE], impairment))
        left = dict(faults)
        for fault in order:
            del left[fault]
            ended = verified(await packets.heal(fault))
            assert bool(ended["links"]) == (not left), "a link that others hinder cannot show that it is free"
            agent = site["n2"].agent
            now = agent[site["n1"].address].impairment.as_dict() if agent else {}
            expected = {name: value for each in left.values() for name, value in each.as_dict().items()}
            assert now == pytest.approx(expected)
        verified(await packets.verify_healed())

    do(site, work)


def test_rules_that_queue_nothing_are_ineffective() -> None:
    site = Site()
    site["n2"].ineffective_rules = True
    begun = do(site, lambda packets: packets.impair("f1", [FORWARD, REVERSE], IMPAIRMENTS["loss"]))
    assert "n1->n2 did not show loss" in failure_reason(begun)
    assert "n2->n1" not in failure_reason(begun)


def test_short_delay_is_ineffective() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        site["n2"].ineffective_rules = True
        assert "n1->n2 takes 0.1 ms, not 200 ms or more" in failure_reason(
            await packets.impair("f1", [FORWARD], IMPAIRMENTS["delay"])
        )

    do(site, work)


def test_corruption_needs_checksum_errors() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        verified(await packets.impair("f1", [FORWARD], Impairment(loss=0.3)))
        site["n2"].ineffective_rules = True
        assert failure_reason(await packets.impair("f2", [FORWARD], Impairment(corrupt=0.3)))

    do(site, work)


def test_agent_crash_is_detected() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        verified(await packets.impair("f1", [FORWARD], IMPAIRMENTS["delay"]))
        site["n2"].agent = None
        assert "n2: the packet daemon exited unexpectedly" in failure_reason(await packets.verify_active("f1"))
        verified(await packets.heal("f1"))
        verified(await packets.verify_healed())

    do(site, work)


def test_leftover_rules_are_reported() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        verified(await packets.impair("f1", [FORWARD], IMPAIRMENTS["delay"]))
        site["n2"].stuck_rules = True
        assert failure_reason(await packets.heal("f1")) == "n2 still has the rules of f1"
        site["n2"].stuck_rules = False
        verified(await packets.heal("f1"))

    do(site, work)


def test_clogged_links_are_not_measured() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        verified(await packets.impair("f1", [FORWARD], IMPAIRMENTS["corrupt"]))
        verified(await packets.impair("f2", [FORWARD], IMPAIRMENTS["clogged"]))
        begun = await packets.impair("f3", [FORWARD, Link("n1", "n3")], IMPAIRMENTS["corrupt"])
        assert verified(begun)["clogged"] == ["n1->n2"]
        assert "other faults cut or clog all" in failure_reason(
            await packets.impair("f4", [FORWARD], IMPAIRMENTS["loss"])
        )
        for fault in ("f2", "f4", "f1", "f3"):
            verified(await packets.heal(fault))
        verified(await packets.verify_healed())

    do(site, work)


def test_cut_links_are_not_mistaken_for_lossy() -> None:
    site = Site()
    capability_set = capabilities(site.world, site.nodes, site)

    async def work() -> None:
        assert capability_set.packets is not None
        assert capability_set.network is not None
        await capability_set.network.cut("f1", [FORWARD])
        begun = await capability_set.packets.impair("f2", [FORWARD, Link("n1", "n3")], IMPAIRMENTS["loss"])
        assert verified(begun)["cut"] == ["n1->n2"]
        assert "other faults cut or clog all" in failure_reason(
            await capability_set.packets.impair("f3", [FORWARD], IMPAIRMENTS["duplicate"])
        )
        for fault in ("f2", "f3"):
            verified(await capability_set.packets.heal(fault))
        verified(await capability_set.network.heal("f1"))
        verified(await capability_set.packets.verify_healed())

    site.world.run(work())


@pytest.mark.parametrize("cut", [[FORWARD], [FORWARD, Link("n1", "n3")]], ids=["one link", "all links"])
@pytest.mark.parametrize("start_s", range(0, 8, 2))
def test_a_brief_partition_does_not_hide_a_fault_on_a_busy_machine(cut, start_s) -> None:
    """The partition can swallow the pings, and end before the probes that would have shown it."""
    site = Site(["n1", "n2", "n3"])
    site["n1"].slowness_s = 2.0

    async def partition() -> None:
        await site.world.sleep(start_s)
        for link in cut:
            site[link.target].chains["other"], site[link.target].jumps = [site[link.source].address], ["other"]
        await site.world.sleep(6)
        for link in cut:
            site[link.target].jumps = []

    async def work(packets: Packets) -> None:
        other = site.world.spawn(partition(), name="partition")
        verified(await packets.impair("f1", [FORWARD, Link("n1", "n3")], IMPAIRMENTS["delay"]))
        await other

    do(site, work)


def test_total_loss_is_verified_alongside_other_faults() -> None:
    site = Site()

    async def work(packets: Packets) -> None:
        verified(await packets.impair("f1", [FORWARD], Impairment(delay_s=0.2)))
        verified(await packets.impair("f2", [FORWARD], Impairment(loss=1.0)))
        for fault in ("f1", "f2"):
            verified(await packets.heal(fault))
        verified(await packets.verify_healed())

    do(site, work)


class PrefixedChains(Chains):
    def of(self, fault: str) -> str:
        return f"raftstorm-abc-{fault}"

    def among(self, names: Iterable[str]) -> list[str]:
        return [name for name in names if name.startswith("raftstorm-abc-")]


def test_chains_of_other_runs_are_ignored() -> None:
    """Exempt ports also come before the queueing rules."""
    site = Site()
    site.machines["n2"].queues["raftstorm-f1"] = ["10.0.0.9"]
    queueing = Queueing({node.name: node for node in site.nodes}, chains=PrefixedChains(exempt_ports=[22, 8000]))
    packets = ShellPackets(site.world, site.nodes, queueing)

    async def main() -> None:
        verified(await packets.impair("f1", [FORWARD], Impairment(loss=0.5)))
        assert sorted(site.machines["n2"].queues) == ["raftstorm-abc-f1", "raftstorm-f1"]
        output = failure_reason(await packets.verify_healed())
        assert "raftstorm-abc-f1" in output
        assert "raftstorm-f1" not in output
        verified(await packets.heal("f1"))
        verified(await packets.verify_healed())
        assert sorted(site.machines["n2"].queues) == ["raftstorm-f1"]

    site.world.run(main())


def test_spared_ports_pass_before_anything_is_queued() -> None:
    rules = queueing_chain(PREROUTING_CHAIN, "raftstorm-f1", ["10.0.0.2"], 7, exempt_ports=[22, 8000]).rules
    queued = next(number for number, rule in enumerate(rules) if "NFQUEUE" in rule)
    for port in (22, 8000):
        for end in ("sport", "dport"):
            assert any(f"-p tcp --{end} {port} -j RETURN" in rule for rule in rules[:queued])
    assert not any("22" in rule for rule in queueing_chain(PREROUTING_CHAIN, "raftstorm-f1", ["10.0.0.1"], 7).rules)


@pytest.mark.parametrize("capability", ["network", "packets"])
def test_evidence_counts_the_traffic_that_is_not_probes(capability: str) -> None:
    """The count survives an attempt to heal that removes only some of the rules."""
    site = Site()
    faults = getattr(capabilities(site.world, site.nodes, site), capability)
    links = [FORWARD, REVERSE, Link("n3", "n2")]

    async def work() -> None:
        begin = faults.cut("f1", links) if capability == "network" else faults.impair("f1", links, IMPAIRMENTS["loss"])
        assert verified(await begin)["affected"] == {"n1->n2": 0, "n2->n1": 0, "n3->n2": 0}
        site["n2"].traffic[site["n3"].address] = 12
        site["n1"].stuck_rules = True
        failure_reason(await faults.heal("f1"))
        site["n1"].stuck_rules = False
        assert verified(await faults.heal("f1"))["affected"] == {"n1->n2": 0, "n2->n1": 0, "n3->n2": 12}

    site.world.run(work())


@pytest.mark.parametrize(("fastest_ms", "is_shown"), [(48.8, True), (25, False)])
def test_a_ping_that_was_timed_slightly_too_fast_shows_the_delay(fastest_ms, is_shown) -> None:
    delay = Impairment(delay_s=0.05)
    assert (missing_effect({"shown": True, "round_trip_ms": [fastest_ms]}, delay, delay) is None) is is_shown


def test_healing_is_verified_although_a_partition_drops_the_responses_to_its_pings() -> None:
    """With `sends_on_outbound_only`, it lets the responses to probes pass."""
    site = Site()
    site._dialled = lambda source, target, dial=site._dialled: dial(source, source if target.hears(source) else target)
    capability_set = capabilities(site.world, site.nodes, site)

    async def work() -> None:
        verified(await capability_set.packets.impair("f1", [FORWARD], IMPAIRMENTS["clogged"]))
        await capability_set.network.cut("f2", [REVERSE])
        assert not verified(await capability_set.packets.heal("f1"))["links"]["n1->n2"]["answered"]

    site.world.run(work())
