"""Verification of network, process and clock faults, against fake nodes."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

import pytest

from raftstorm.harness.errors import ControlError
from raftstorm.harness.nemesis import partition_shapes
from raftstorm.harness.plugins.node.capabilities import Capabilities, Clocks, Evidence, Network, Processes
from raftstorm.harness.shell import capabilities
from raftstorm.harness.shell.firewall import own_chains
from tests.harness.shell.fake_nodes import Site

T = TypeVar("T")
SPLIT = partition_shapes.components(["n1", "n2"], ["n3", "n4", "n5"])
ISOLATED = partition_shapes.components(["n1"], ["n2", "n3", "n4", "n5"])

AT_ONCE = {"took_effect_ns": [0, 2_000_000]}
"""The first command of a test takes 2 ms."""


def do(site: Site, work: Callable[[Capabilities], Coroutine[Any, Any, T]]) -> T:
    return site.world.run(work(capabilities(site.world, site.nodes, site)))


def network(capabilities: Capabilities) -> Network:
    assert capabilities.network is not None
    return capabilities.network


def processes(capabilities: Capabilities) -> Processes:
    assert capabilities.processes is not None
    return capabilities.processes


def clocks(capabilities: Capabilities) -> Clocks:
    assert capabilities.clocks is not None
    return capabilities.clocks


def failed_with(evidence: Evidence, words: str) -> bool:
    return not evidence.effective and words in str(evidence.reason)


# Network


@pytest.mark.parametrize(
    "links",
    [SPLIT, ISOLATED, partition_shapes.one_way(["n1"], ["n2", "n3"]), partition_shapes.majorities_ring("abcde")],
)
def test_cut_affects_only_its_links(links: partition_shapes.Links) -> None:
    site = Site(sorted({name for link in links for name in link} | {"n4", "n5"}))

    async def work(capabilities: Capabilities) -> None:
        cut = await network(capabilities).cut("f1", links)
        assert cut.effective, cut.reason
        assert set(cut.details["probes"].values()) == {"silent"}
        assert site.cut_links() == links
        healed = await network(capabilities).heal("f1")
        assert healed.effective, healed.reason
        assert set(healed.details["probes"].values()) == {"open"}
        assert site.cut_links() == set()

    do(site, work)


@pytest.mark.parametrize("is_undone", [False, True])
def test_healing_notices_that_a_fault_no_longer_held(is_undone) -> None:
    site = Site()

    async def work(capabilities: Capabilities) -> None:
        await network(capabilities).cut("f1", ISOLATED)
        await processes(capabilities).pause(["n1"])
        if is_undone:
            site.machines["n1"].chains["raftstorm-f1"].clear()
            site.machines["n1"].state = "S"
        for healed in (await processes(capabilities).resume(["n1"]), await network(capabilities).heal("f1")):
            assert (healed.effective, "n1" in str(healed.lapsed)) == (True, is_undone)

    do(site, work)


def test_cuts_add_up_and_are_healed_one_by_one() -> None:
    site = Site()

    async def work(capabilities: Capabilities) -> None:
        await network(capabilities).cut("f1", SPLIT)
        await network(capabilities).cut("f1.2", ISOLATED)
        assert site.cut_links() == SPLIT | ISOLATED
        healed = await network(capabilities).heal("f1")
        assert healed.effective
        assert not any("n1" in link for link in healed.details["probes"]), "n1 is still cut off by the other fault"
        assert site.cut_links() == ISOLATED
        assert failed_with(await network(capabilities).verify_healed(), "n1 still has the rules raftstorm-f1.2")
        assert (await network(capabilities).heal("f1.2")).effective
        assert (await network(capabilities).heal("f1.2")).effective, "healing twice is no error"
        assert (await network(capabilities).verify_healed()).effective

    do(site, work)


def test_a_killed_node_can_be_cut_off_and_healed() -> None:
    site = Site()
    site["n1"].pid = None

    async def work(capabilities: Capabilities) -> None:
        assert (await network(capabilities).cut("f1", ISOLATED)).effective
        healed = await network(capabilities).heal("f1")
        assert healed.effective
        assert healed.details["probes"]["n2->n1"] == "refused"

    do(site, work)


def test_filter_that_drops_nothing_is_ineffective() -> None:
    site = Site()
    for machine in site.machines.values():
        machine.ineffective_rules = True
    cut = do(site, lambda capabilities: network(capabilities).cut("f1", ISOLATED))
    assert failed_with(cut, "n1 still reaches n2")
    assert failed_with(cut, "n3 has dropped no probe from n1")


def test_leftover_rules_are_reported() -> None:
    site = Site()
    site["n3"].stuck_rules = True

    async def work(capabilities: Capabilities) -> None:
        await network(capabilities).cut("f1", ISOLATED)
        assert failed_with(await network(capabilities).heal("f1"), "n3 still has the rules of f1")
        assert failed_with(await network(capabilities).verify_healed(), "n3 still has the rules raftstorm-f1")
        site["n3"].stuck_rules = False
        assert (await network(capabilities).heal("f1")).effective, "it is still known what is to be healed"

    do(site, work)


def test_partial_cut_can_be_healed() -> None:
    site = Site()

    async def disconnect_once_the_addresses_are_read() -> None:
        await site.world.sleep(1.5 * site["n5"].slowness_s)
        site["n5"].reachable = False

    async def work(capabilities: Capabilities) -> None:
        site.world.spawn(disconnect_once_the_addresses_are_read(), name="disconnect")
        with pytest.raises(ControlError):
            await network(capabilities).cut("f1", ISOLATED)
        assert site.cut_links()
        site["n5"].reachable = True
        assert (await network(capabilities).heal("f1")).effective
        assert not site.cut_links()

    do(site, work)


def test_foreign_chains_are_ignored() -> None:
    assert own_chains(["DOCKER", "raftstorm-f1", "raftstorm.silent-f2"]) == ["raftstorm-f1"]


# Processes


def test_kill_and_restart() -> None:
    site = Site()

    async def work(capabilities: Capabilities) -> None:
        killed = await processes(capabilities).kill(["n1", "n4"])
        assert killed.effective
        assert killed.details == {key: {"pid": 100, "state": "gone", **AT_ONCE} for key in ["n1", "n4"]}
        assert failed_with(await processes(capabilities).verify_healed(), "n4: no server process is running")
        restarted = await processes(capabilities).restart(["n1", "n4"])
        assert restarted.effective
        assert restarted.details["n1"]["pid"] == 200
        assert (await processes(capabilities).restart(["n1"])).effective, "what runs is not started again"
        assert (await processes(capabilities).verify_healed()).effective

    do(site, work)


def test_pause_and_resume() -> None:
    site = Site()

    async def work(capabilities: Capabilities) -> None:
        paused = await processes(capabilities).pause(["n2"])
        assert paused.details == {"n2": {"pid": 100, "state": "T", **AT_ONCE}}
        assert failed_with(await processes(capabilities).verify_healed(), "n2: process 100 is in state T")
        resumed = await processes(capabilities).resume(["n2"])
        assert resumed.details == {"n2": {"pid": 100, "state": "S", "took_effect_ns": [6_000_000, 8_000_000]}}
        assert (await processes(capabilities).verify_healed()).effective

    do(site, work)


def test_surviving_process_makes_the_kill_ineffective() -> None:
    site = Site()
    site["n2"].unkillable = True
    killed = do(site, lambda capabilities: processes(capabilities).kill(["n1", "n2"]))
    assert failed_with(killed, "n2: process 100 survived SIGKILL in state S")
    assert killed.details["n1"] == {"pid": 100, "state": "gone", **AT_ONCE}


def test_a_server_that_ends_at_once_is_not_restarted() -> None:
    site = Site()
    site["n1"].pid = None
    site.refuses_to_start = True
    restarted = do(site, lambda capabilities: processes(capabilities).restart(["n1"]))
    assert failed_with(restarted, "n1: the server process 200 exited unexpectedly; see its log")


@pytest.mark.parametrize("starved_s", [0.0, 15.0])
def test_cpu_starvation_extends_the_start_deadline(starved_s: float) -> None:
    site = Site()
    site["n1"].pid = None
    site["n1"].recovers_until_s, site["n1"].starved_s = 20.0, starved_s
    restarted = do(site, lambda capabilities: processes(capabilities).restart(["n1"]))
    if starved_s:
        assert restarted.effective, restarted.reason
    else:
        assert failed_with(restarted, "n1: process 200 has not responded for 10 s")


# Clocks


def test_offsets_add_up_and_are_lifted_one_by_one() -> None:
    site = Site()

    async def work(capabilities: Capabilities) -> list[float]:
        shifts = [("f1", 5.0), ("f2", -60.5), ("f1", 0.0), ("f2", -0.001), ("f2", 0.0)]
        seen = []
        for fault, seconds in shifts:
            evidence = await clocks(capabilities).shift(fault, {"n1": seconds})
            assert evidence.effective, evidence.reason
            seen.append(evidence.details["n1"]["read_s"])
        return seen

    assert do(site, work) == [5.0, -55.5, -60.5, -0.001, 0.0]


def test_unchanged_clock_is_ineffective() -> None:
    site = Site()
    site["n2"].stuck_clock = True

    async def work(capabilities: Capabilities) -> None:
        shifted = await clocks(capabilities).shift("f1", {"n1": 2.0, "n2": 2.0})
        assert failed_with(shifted, "n2: the clock is off by +0.0000 s, not by +2.0000 s")
        assert shifted.details["n1"]["read_s"] == 2.0
        assert failed_with(await clocks(capabilities).verify_healed(), "n1: the clock is off by +2.0000 s")
        assert (await clocks(capabilities).shift("f1", {"n1": 0.0, "n2": 0.0})).effective
        assert (await clocks(capabilities).verify_healed()).effective

    do(site, work)


def test_clocks_on_a_busy_machine() -> None:
    """Preemption between the two clock readings causes varying errors, so only a repeated value counts."""
    site = Site()

    async def work(capabilities: Capabilities) -> None:
        site["n1"].preempted_s = [0.02, 0.5, 0.003, 0.04]
        assert (await clocks(capabilities).shift("f1", {"n1": 2.0})).details["n1"]["read_s"] == 2.0
        assert (await clocks(capabilities).shift("f1", {"n1": 0.0})).effective
        site["n1"].offset_file = "+2.0"
        site["n1"].preempted_s = [0.02, 0.0, 0.01, 0.0, 0.5]
        assert failed_with(await clocks(capabilities).verify_healed(), "n1: the clock is off by +2.0000 s")
        assert site["n1"].preempted_s == [0.5], "reading stops once two values agree"

    do(site, work)


@pytest.mark.parametrize(("pid", "state", "shown"), [(None, "S", "gone"), (100, "T", "T")])
def test_silent_server_verifies_healing_but_not_skew(pid: int | None, state: str, shown: str) -> None:
    site = Site()

    async def work(capabilities: Capabilities) -> None:
        assert (await clocks(capabilities).shift("f1", {"n1": 3.0})).effective
        site["n1"].pid, site["n1"].state = pid, state
        begun = await clocks(capabilities).shift("f2", {"n1": 1.0})
        assert begun.effective if shown == "T" else failed_with(begun, f"process state {shown}")
        healed = await clocks(capabilities).shift("f2", {"n1": 0.0})
        assert healed.effective
        assert healed.details["n1"].pop("unseen", False) == (shown == "T"), "a paused server never ran with the offset"
        assert healed.details["n1"] == {"set_s": 3.0, "process": shown}
        assert float(site["n1"].offset_file) == 3.0
        assert failed_with(await clocks(capabilities).verify_healed(), "n1: the server does not report its time")

    do(site, work)


def test_a_strobe_that_began_during_a_pause_is_proven_with_its_offset() -> None:
    site = Site()

    async def work(capabilities: Capabilities) -> None:
        site["n1"].state = "T"
        await clocks(capabilities).shift("f1", {"n1": 5.0})
        await clocks(capabilities).shift("f1", {"n1": 0.0}, prove=False)
        site["n1"].state = "S"
        ended = await clocks(capabilities).shift("f1", {"n1": 0.0})
        assert ended.details["n1"] == {"set_s": 0.0, "read_after_pause_s": 5.0, "read_s": 0.0}

    do(site, work)


def test_unverified_steps_skip_reading_the_clock() -> None:
    site = Site()
    site["n1"].stuck_clock = True
    stepped = do(site, lambda capabilities: clocks(capabilities).shift("f1", {"n1": 0.002}, prove=False))
    assert stepped.details == {"n1": {"set_s": 0.002}}
    assert site["n1"].offset_file == "+0.002000"
