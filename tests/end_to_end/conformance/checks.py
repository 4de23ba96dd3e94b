"""What every place must do that claims it can: begin a fault, prove it, know that it is in force, lift it, prove that,
and leave nothing."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from random import Random
from typing import Any, Final

import pytest

from raftstorm.checkers.fault_coverage import coverage
from raftstorm.harness.nemesis import Command, Nemesis, Stop, generate_schedule, link_sets, load_kinds
from raftstorm.harness.nemesis.fault import FaultKind
from raftstorm.harness.nemesis.membership import LeadershipTransfer
from raftstorm.harness.nemesis.restart import Rolling, Storm
from raftstorm.harness.nemesis.schedule_player import play_schedule
from raftstorm.harness.system import Definite, Indefinite
from raftstorm.harness.world import Future
from raftstorm.harness.world.sync import Queue
from tests.answering import answering
from tests.end_to_end.conformance.sites import ANSWER_S, FAULT, LEADER_S, Check, Site, denied, proven
from tests.harness.nemesis.fakes import FakeRecorder

OTHER: Final = "f2"
TOLERANCE_S: Final = 0.01
WRITES: Final = 10
AGAIN_S: Final = 0.05
AGAIN_FOR_S: Final = 10.0
SUSTAINED_FOR_S: Final = 60.0
"""What a fault needs may be there a little later."""


async def starts(site: Site) -> None:
    """Every server runs under a pid, answers in its node's name, and there is nothing to heal."""
    for node in site.nodes:
        assert await site.system.pid(node)
        await answering(site.world, site.system, node)
    await site.verify()


def offers(claimed: Collection[str]) -> Check:
    """That, and nothing else."""

    async def check(site: Site) -> None:
        there = {name for name, means in vars(site.capabilities).items() if means is not None}
        assert there == set(claimed)

    return check


async def answers(site: Site, name: str) -> bool:
    status = await site.system.status(site.world, site.node(name), timeout_s=ANSWER_S)
    assert status is None or status.id == name
    return status is not None


def every_variant(kind: FaultKind) -> Check:
    """Each way in which a kind of fault strikes: both its ends are proven, and between them the place knows that
    something is wrong."""

    async def check(site: Site) -> None:
        means = getattr(site.capabilities, kind.needs)
        async with site.work():
            for number, variant in enumerate(kind.variants):
                await site.wait_leader()
                injection = kind.plan(variant, site.view, Random(number))
                begun = await injection.begin(FAULT, site.capabilities)
                last_ns = site.world.now() + int(AGAIN_FOR_S * 1e9)
                while not begun.effective and site.world.now() < last_ns:
                    # As the nemesis does: who was to hand over leads no more, or a log is too short to be damaged yet.
                    proven(await injection.end(FAULT, site.capabilities))
                    await site.world.sleep(AGAIN_S)
                    await site.wait_leader()
                    injection = kind.plan(variant, site.view, Random(number))
                    begun = await injection.begin(FAULT, site.capabilities)
                proven(begun)
                if not isinstance(injection, LeadershipTransfer):
                    denied(await means.verify_healed())
                await site.sustain(injection)
                proven(await injection.end(FAULT, site.capabilities))
                proven(await injection.end(FAULT, site.capabilities))  # it may be asked for again
            await site.verify()

    return check


async def cuts_add_up(site: Site) -> None:
    """Two faults cut some of the same links: what one has cut stays so when the other is healed."""
    network = site.capabilities.network
    assert network is not None
    proven(await network.cut(FAULT, link_sets.components(site.names[:2], site.names[2:])))
    proven(await network.cut(OTHER, link_sets.components(site.names[:1], site.names[1:])))
    proven(await network.heal(FAULT))
    denied(await network.verify_healed())
    proven(await network.heal(OTHER))
    proven(await network.verify_healed())


async def cuts_may_begin_at_once(site: Site) -> None:
    """Of two rules for one link only one has anything to hold back."""
    network = site.capabilities.network
    assert network is not None
    cuts = {
        FAULT: link_sets.components(site.names[:2], site.names[2:]),
        OTHER: link_sets.components(site.names[:2], site.names[2:]),
    }
    begun = {fault: site.world.spawn(network.cut(fault, links), name=fault) for fault, links in cuts.items()}
    for cutting in begun.values():
        proven(await cutting)
    proven(await network.heal(FAULT))
    denied(await network.verify_healed())
    proven(await network.heal(OTHER))
    proven(await network.verify_healed())


async def one_way_is_one_way(site: Site) -> None:
    """A node that nobody hears still hears what the others agree on; one that hears nobody does not."""
    network = site.capabilities.network
    assert network is not None
    node = await follower(site)
    others = [name for name in site.names if name != node]
    unheard, deaf = link_sets.one_way([node], others), link_sets.one_way(others, [node])
    proven(await network.cut(FAULT, unheard))
    assert await learns(site, node)
    proven(await network.heal(FAULT))
    proven(await network.cut(OTHER, deaf))
    assert not await learns(site, node)
    proven(await network.heal(OTHER))


async def follower(site: Site) -> str:
    """One that is told what the others agree on. A leader that has just been elected has to hear from a node first, how
    far it is."""
    async with site.world.timeout(LEADER_S):
        while True:
            await site.wait_leader()
            node = next(name for name in site.names if name != site.view.leader)
            with suppress(Definite, Indefinite):
                if await learns(site, node):
                    return node


async def learns(site: Site, name: str) -> bool:
    """Whether the node comes to know of something that is written now, through the leader, which is another one."""
    await site.wait_leader()
    assert site.view.leader not in (None, name)
    leader = site.node(site.view.leader or "")
    session = site.system.connect(site.world, leader, timeout_s=ANSWER_S, session=f"s{site.world.now()}")
    try:
        index = (await session.write("k", 1)).log_index or 0
        for _ in range(WRITES):
            await session.write("k", 1)  # a node learns with the next entry that one is committed
            status = await site.system.status(site.world, site.node(name), timeout_s=ANSWER_S)
            if status is not None and status.applied >= index:
                return True
            await site.world.sleep(AGAIN_S)
    finally:
        session.close()
    return False


async def killed_servers_are_gone(site: Site) -> None:
    processes = site.capabilities.processes
    assert processes is not None
    before = await site.system.pid(site.node("n2"))
    proven(await processes.kill(["n2"]))
    assert await site.system.pid(site.node("n2")) is None
    assert not await answers(site, "n2")
    denied(await processes.kill(["n2"]))
    proven(await processes.restart(["n2"]))
    assert await site.system.pid(site.node("n2")) not in (None, before)
    await answering(site.world, site.system, site.node("n2"))


async def paused_servers_are_silent(site: Site) -> None:
    processes = site.capabilities.processes
    assert processes is not None
    before = await site.system.pid(site.node("n2"))
    proven(await processes.pause(["n2"]))
    assert await site.system.pid(site.node("n2")) == before
    assert not await answers(site, "n2")
    proven(await processes.resume(["n2"]))
    await answering(site.world, site.system, site.node("n2"))


def off_by_s(trouble: str) -> float:
    """As verify_healed tells it. A process may be preempted between two clocks, so the last digits vary."""
    found = re.search(r"the clock is off by ([-+][0-9.]+) s", trouble)
    assert found is not None, trouble
    return float(found[1])


async def clocks_add_up_and_outlive_servers(site: Site) -> None:
    """Two faults turn one clock; the server comes back with it; and while it is down the clock can be set right."""
    clocks, processes = site.capabilities.clocks, site.capabilities.processes
    assert clocks is not None
    assert processes is not None
    proven(await clocks.shift(FAULT, {"n3": 7.0}))
    proven(await clocks.shift(OTHER, {"n3": -120.5}))
    assert off_by_s(denied(await clocks.verify_healed())) == pytest.approx(-113.5, abs=TOLERANCE_S)
    proven(await processes.kill(["n3"]))
    proven(await processes.restart(["n3"]))
    assert off_by_s(denied(await clocks.verify_healed())) == pytest.approx(-113.5, abs=TOLERANCE_S)
    proven(await clocks.shift(FAULT, {"n3": 0.0}))
    proven(await processes.kill(["n3"]))
    proven(await clocks.shift(OTHER, {"n3": 0.0}))
    proven(await processes.restart(["n3"]))
    await site.verify()


async def restarts_tell_what_they_did(site: Site) -> None:
    storm = Storm((site.names[1], site.names[3]), up_s=0.05, down_s=0.05)
    told = await sustained(site, storm, lambda: len(storm.kills) >= 3)
    assert [kill["nodes"] for kill in told["kills"]] == [list(storm.targets)] * len(storm.kills)
    rolling = Rolling((*site.names[2:], *site.names[:2]))
    told = await sustained(site, rolling, lambda: len(rolling.kills) == len(site.names))
    assert told["kills"] == [{"nodes": [name]} for name in rolling.targets]
    await site.verify()


async def sustained(site: Site, injection: Storm | Rolling, until: Callable[[], bool]) -> Mapping[str, Any]:
    """The evidence of its end. It is kept going until that holds."""
    proven(await injection.begin(FAULT, site.capabilities))
    stop: Future[None] = site.world.future()
    sustaining = site.world.spawn(injection.sustain(FAULT, site.capabilities, site.world, stop), name="sustain")
    async with site.world.timeout(SUSTAINED_FOR_S):
        while not until():
            await site.world.sleep(AGAIN_S)
    stop.set_result(None)
    await sustaining
    assert not any("trouble" in kill for kill in injection.kills)
    return proven(await injection.end(FAULT, site.capabilities)).details


async def many_faults_at_once(site: Site) -> None:
    """Of all the usual kinds and the membership's, as a run has them: each kind takes effect, and all that did is
    lifted."""
    kinds = load_kinds(["partition", "kill", "pause", "clock", "membership"])
    recorder: Any = FakeRecorder(site.world)
    nemesis = Nemesis(site.world, kinds, site.capabilities, recorder, site.monitor.view)
    commands: Queue[Command] = Queue(site.world)
    running = site.world.spawn(nemesis.run(commands), name="nemesis")
    schedule = generate_schedule(site.world.random("nemesis"), kinds, time_limit_s=12, interval_s=3)
    await play_schedule(site.world, schedule, commands.put)
    commands.put(Stop())
    await running
    await nemesis.heal_all()
    for row in coverage(recorder.events, tuple(kinds)):
        assert 0 < row["effective"] == row["lifted"], recorder.lines
    await site.verify()
