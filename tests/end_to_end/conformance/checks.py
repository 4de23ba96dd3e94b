"""The checks that every backend must pass for its capabilities: inject, verify, heal, and leave nothing behind."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any, Final

import pytest

from raftstorm.checkers.coverage.fault_coverage import coverage, idle_faults
from raftstorm.checkers.events import EventType
from raftstorm.checkers.faults.outcomes import was_unseen
from raftstorm.harness.nemesis import Command, Nemesis, Stop, load_kinds, partition_shapes, program
from raftstorm.harness.nemesis.commands import Inject
from raftstorm.harness.nemesis.membership import LeadershipTransfer
from raftstorm.harness.nemesis.restart import Rolling, Storm
from raftstorm.harness.nemesis.schedule import generate_schedule
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.plugins.system import Definite, Indefinite
from raftstorm.harness.world import Future
from raftstorm.harness.world.sync import Queue
from tests.end_to_end.conformance.sites import (
    FAULT,
    LEADER_S,
    RESPONSE_TIMEOUT_S,
    Check,
    Site,
    failure_reason,
    verified,
)
from tests.harness.nemesis.fakes import FakeRecorder
from tests.readiness import wait_for_status

OTHER: Final = "f2"
TOLERANCE_S: Final = 0.01
WRITES: Final = 10
RETRY_INTERVAL_S: Final = 0.05
RETRY_TIMEOUT_S: Final = 10.0
EFFECT_TIMEOUT_S: Final = 120.0
"""How long faults are tried again until they take effect. Only a busy machine needs much of it."""
SUSTAINED_FOR_S: Final = 60.0


async def starts(site: Site) -> None:
    """Every server runs, reports its node's name, and needs no healing."""
    for node in site.nodes:
        assert await site.system.pid(node)
        await wait_for_status(site.world, site.system, node)
    await site.verify()


def offers(claimed: Collection[str]) -> Check:
    """The backend has exactly these capabilities."""

    async def check(site: Site) -> None:
        available = {name for name, capability in vars(site.capabilities).items() if capability is not None}
        assert available == set(claimed) - {"clients"}  # a run adds that one, if it has faults that need it

    return check


async def responds(site: Site, name: str) -> bool:
    status = await site.system.status(site.world, site.node(name), timeout_s=RESPONSE_TIMEOUT_S)
    assert status is None or status.id == name
    return status is not None


def every_variant(kind: FaultKind) -> Check:
    """Each variant is verified at both ends, and `verify_healed` fails in between."""

    async def check(site: Site) -> None:
        capability = getattr(site.capabilities, kind.needs)
        async with site.work():
            for number, variant in enumerate(kind.variants):
                await site.wait_leader()
                rng = Random(number)
                injection = kind.plan(variant, site.view, rng)
                begun = await injection.begin(FAULT, site.capabilities)
                last_ns = site.world.now() + int(EFFECT_TIMEOUT_S * 1e9)
                while not begun.effective and site.world.now() < last_ns:
                    # Retry like the nemesis: the leader may have changed, the log may still be too short to corrupt,
                    # or a node on a busy machine may get less CPU time than the limit that was drawn.
                    verified(await injection.end(FAULT, site.capabilities))
                    await site.world.sleep(RETRY_INTERVAL_S)
                    await site.wait_leader()
                    injection = kind.plan(variant, site.view, rng)
                    begun = await injection.begin(FAULT, site.capabilities)
                verified(begun)
                if not isinstance(injection, LeadershipTransfer):
                    failure_reason(await capability.verify_healed())
                await site.sustain(injection)
                verified(await injection.end(FAULT, site.capabilities))
                verified(await injection.end(FAULT, site.capabilities))  # ending is idempotent
            await site.verify()

    return check


async def cuts_add_up(site: Site) -> None:
    """A link that two faults cut stays cut until both are healed."""
    network = site.capabilities.network
    assert network is not None
    verified(await network.cut(FAULT, partition_shapes.components(site.names[:2], site.names[2:])))
    verified(await network.cut(OTHER, partition_shapes.components(site.names[:1], site.names[1:])))
    verified(await network.heal(FAULT))
    failure_reason(await network.verify_healed())
    verified(await network.heal(OTHER))
    verified(await network.verify_healed())


async def only_the_servers_traffic_counts(site: Site) -> None:
    """Between two dead servers, faults meet only probes and pings.

    Whichever of the other three leads by then, a running server has a link that carries heartbeats or votes."""
    network, packets, processes = site.capabilities.network, site.capabilities.packets, site.capabilities.processes
    await site.wait_leader()
    dead = [name for name in site.names if name != site.view.leader][:2]
    alive = [name for name in site.names if name not in dead]
    idle, busy = (partition_shapes.both_ways(names[:1], names[1:]) for names in (dead, alive))
    verified(await processes.kill(dead))
    impair = partial(packets.impair, impairment=Impairment(delay_s=0.02))
    for inject, heal in ((impair, packets.heal), (network.cut, network.heal)):
        # The killed servers' last packets may still be on their way at first. Probes would count in every attempt.
        for _ in range(5):
            verified(await inject(FAULT, idle | busy))
            await site.world.sleep(0.3)
            affected = verified(await heal(FAULT)).details["affected"]
            counts = [sum(affected[link.label] for link in links) for links in (idle, busy)]
            if counts[0] == 0 < counts[1]:
                break
        assert counts[0] == 0 < counts[1], affected
    verified(await processes.restart(dead))


async def cuts_may_begin_at_once(site: Site) -> None:
    """Concurrent cuts are verified even though only one of their rules blocks any traffic."""
    network = site.capabilities.network
    assert network is not None
    cuts = {
        FAULT: partition_shapes.components(site.names[:2], site.names[2:]),
        OTHER: partition_shapes.components(site.names[:2], site.names[2:]),
    }
    begun = {fault: site.world.spawn(network.cut(fault, links), name=fault) for fault, links in cuts.items()}
    for cutting in begun.values():
        verified(await cutting)
    verified(await network.heal(FAULT))
    failure_reason(await network.verify_healed())
    verified(await network.heal(OTHER))
    verified(await network.verify_healed())


async def one_way_is_one_way(site: Site) -> None:
    """A node that cannot send still learns of commits, but one that cannot receive does not."""
    network = site.capabilities.network
    assert network is not None
    node = await follower(site)
    others = [name for name in site.names if name != node]
    unheard, deaf = partition_shapes.one_way([node], others), partition_shapes.one_way(others, [node])
    verified(await network.cut(FAULT, unheard))
    assert await learns(site, node, writes=20 * WRITES)  # it returns at the first success
    verified(await network.heal(FAULT))
    verified(await network.cut(OTHER, deaf))
    assert not await learns(site, node)
    verified(await network.heal(OTHER))


async def follower(site: Site) -> str:
    """Return a follower that receives commits. A new leader must first hear from it to learn its position."""
    async with site.world.timeout(LEADER_S):
        while True:
            await site.wait_leader()
            node = next(name for name in site.names if name != site.view.leader)
            with suppress(Definite, Indefinite):
                if await learns(site, node):
                    return node


async def learns(site: Site, name: str, writes: int = WRITES) -> bool:
    """Write through the leader, and return True if the node learns of it."""
    await site.wait_leader()
    assert site.view.leader not in (None, name)
    leader = site.node(site.view.leader or "")
    session = site.system.connect(site.world, leader, timeout_s=RETRY_TIMEOUT_S, session=f"s{site.world.now()}")
    try:
        index = (await session.write("k", 1)).log_index or 0
        for _ in range(writes):
            await session.write("k", 1)  # the next entry carries the commit index
            status = await site.system.status(site.world, site.node(name), timeout_s=RESPONSE_TIMEOUT_S)
            if status is not None and status.applied >= index:
                return True
            await site.world.sleep(RETRY_INTERVAL_S)
    finally:
        session.close()
    return False


async def killed_servers_are_gone(site: Site) -> None:
    processes = site.capabilities.processes
    assert processes is not None
    before = await site.system.pid(site.node("n2"))
    verified(await processes.kill(["n2"]))
    assert await site.system.pid(site.node("n2")) is None
    assert not await responds(site, "n2")
    failure_reason(await processes.kill(["n2"]))
    verified(await processes.restart(["n2"]))
    assert await site.system.pid(site.node("n2")) not in (None, before)
    await wait_for_status(site.world, site.system, site.node("n2"))


async def paused_servers_are_silent(site: Site) -> None:
    processes = site.capabilities.processes
    assert processes is not None
    before = await site.system.pid(site.node("n2"))
    verified(await processes.pause(["n2"]))
    assert await site.system.pid(site.node("n2")) == before
    assert not await responds(site, "n2")
    verified(await processes.resume(["n2"]))
    await wait_for_status(site.world, site.system, site.node("n2"))


def off_by_s(error: str) -> float:
    """Return a node's clock offset according to `verify_healed`. Preemption makes the last digits vary."""
    found = re.search(r"the clock is off by ([-+][0-9.]+) s", error)
    assert found is not None, error
    return float(found[1])


async def clocks_add_up_and_outlive_servers(site: Site) -> None:
    """Offsets add up, survive a restart, and can be healed while the server is down."""
    clocks, processes = site.capabilities.clocks, site.capabilities.processes
    assert clocks is not None
    assert processes is not None
    verified(await clocks.shift(FAULT, {"n3": 7.0}))
    verified(await clocks.shift(OTHER, {"n3": -120.5}))
    assert off_by_s(failure_reason(await clocks.verify_healed())) == pytest.approx(-113.5, abs=TOLERANCE_S)
    verified(await processes.kill(["n3"]))
    verified(await processes.restart(["n3"]))
    assert off_by_s(failure_reason(await clocks.verify_healed())) == pytest.approx(-113.5, abs=TOLERANCE_S)
    verified(await clocks.shift(FAULT, {"n3": 0.0}))
    verified(await processes.kill(["n3"]))
    verified(await clocks.shift(OTHER, {"n3": 0.0}))
    verified(await processes.restart(["n3"]))
    await site.verify()


async def restarts_report_their_kills(site: Site) -> None:
    storm = Storm((site.names[1], site.names[3]), up_s=0.05, down_s=0.05)
    result = await sustained(site, storm, lambda: len(storm.kills) >= 3)
    assert [kill["nodes"] for kill in result["kills"]] == [list(storm.targets)] * len(storm.kills)
    rolling = Rolling((*site.names[2:], *site.names[:2]))
    result = await sustained(site, rolling, lambda: len(rolling.kills) == len(site.names))
    assert [(kill["nodes"], kill.get("trouble")) for kill in result["kills"]] == [([n], None) for n in rolling.targets]
    await site.verify()


async def sustained(site: Site, injection: Storm | Rolling, until: Callable[[], bool]) -> Mapping[str, Any]:
    """Sustain an injection until a condition holds, and return the evidence of its end."""
    verified(await injection.begin(FAULT, site.capabilities))
    stop: Future[None] = site.world.future()
    sustaining = site.world.spawn(injection.sustain(FAULT, site.capabilities, site.world, stop), name="sustain")
    async with site.world.timeout(SUSTAINED_FOR_S):
        while not until():
            await site.world.sleep(RETRY_INTERVAL_S)
    stop.set_result(None)
    await sustaining
    assert not any("trouble" in kill for kill in injection.kills)
    return verified(await injection.end(FAULT, site.capabilities)).details


async def many_faults_at_once(site: Site) -> None:
    """Run a schedule of the default kinds plus membership. Each kind must take effect and heal."""
    kinds = load_kinds(["partition", "kill", "pause", "clock", "membership"])
    recorder: Any = FakeRecorder(site.world)
    nemesis = Nemesis(site.world, kinds, site.capabilities, recorder, site.monitor.view)
    commands: Queue[Command] = Queue(site.world)
    running = site.world.spawn(nemesis.run(commands), name="nemesis")
    schedule = generate_schedule(site.world.random("nemesis"), kinds, time_limit_s=12, interval_s=3)
    await program.play(site.world, schedule, commands.put)
    # On a busy machine, faults fall behind the schedule, or find no leader during their time.
    async with site.world.timeout(EFFECT_TIMEOUT_S):
        while True:
            await nemesis.end_all()
            missing = [row["kind"] for row in coverage(recorder.events, tuple(kinds)) if not row["effective"]]
            if not missing:
                break
            await site.wait_leader()
            commands.put(Inject(missing[0], id=f"again-{site.world.now()}"))
            await site.world.sleep(3)
    commands.put(Stop())
    await running
    await nemesis.heal_all()
    # A partition between followers, or around a node that is down, meets no traffic and does not count as effective.
    idle = Counter(event.f for event in idle_faults(recorder.events))
    # Neither does a fault that could not be verified in time, which must be healed all the same.
    unverified = Counter(
        event.f for event in recorder.events if event.type is EventType.INFO and event.value["action"] == "begin"
    )
    # Nor does a clock fault that began and ended during a pause.
    unseen = Counter(event.f for event in recorder.events if was_unseen(event))
    for row in coverage(recorder.events, tuple(kinds)):
        assert 0 < row["effective"] == row["lifted"] - (idle + unverified + unseen)[row["kind"]], recorder.lines
    await site.verify()
