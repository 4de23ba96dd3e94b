"""Requests at a follower. The history decides, by the read mode of each workload."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import cycle
from typing import Final

from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.plugins.client import SEQUENTIAL
from raftstorm.harness.scenarios.chunks import slow_down_snapshots
from raftstorm.harness.scenarios.faults import DISK, KILL, PACKETS, PAUSE
from raftstorm.harness.scenarios.observer import NotReached, Unsupported
from raftstorm.harness.scenarios.progress import settle
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.scenario import Witness, situation
from raftstorm.harness.scenarios.stage import FRESH_READS, LONE_START, READS, SNAPSHOTS, Stage

FRESH, MONOTONIC = RULES = "reads-see-what-is-committed", "clients-never-go-back"
ONCE, DEFINITE = "commands-execute-once", "failures-are-definite"
READ_INTERVAL_S: Final = 0.02
ROUNDS: Final = 4


async def _write(stage: Stage, leader: str, count: int) -> list[Request]:
    """Returns acknowledged writes for each read mode. Each has a client of its own, which knows its index."""
    requests = stage.requests
    writes = [requests.write(leader, requests.new_key(prefix=each)) for each in [*requests.fresh_modes] * count]
    if await stage.responses(leader, writes) < len(writes):
        raise NotReached(f"{leader} did not acknowledge every write")
    return writes


async def _keep_reading(
    stage: Stage, node: str, writes: Sequence[Request], until: Callable[[], object]
) -> list[Request]:
    """Lets the clients of these writes take turns to read them at a node."""
    reads, latest, turns = list[Request](), dict[Request, Request](), cycle(writes)
    deadline_ns = stage.now() + stage.recovery_s * 1e9
    while not (reads and until()) and stage.now() < deadline_ns:
        for write in (next(turns) for _ in stage.requests.fresh_modes):
            if write not in latest or latest[write].done():
                latest[write] = stage.requests.read(node, write.key, after=write)
                reads.append(latest[write])
        await stage.sleep(READ_INTERVAL_S)
    return reads


async def _witness(stage: Stage, behind: Sequence[Poll], reads: Sequence[Request], when: str) -> Witness:
    """`behind` are the polls in which the node was in the situation, and lacked what the reads asked for."""
    if not behind:
        raise NotReached(f"no poll showed a read at a follower {when}")
    await stage.within(stage.observer.limit_s, lambda: all(each.done() for each in reads))
    if any(each.completion and each.completion.served_by for each in reads):
        reads = [each for each in reads if each.completion and each.is_ok and not each.completion.served_by]
        if not reads:
            raise Unsupported("needs a client that does not send a follower's reads to another node")
    modes = sorted({str(each.invocation.read) for each in reads})
    text = f"{behind[0].node} was sent {' and '.join(modes)} reads of acknowledged writes {when}"
    text += f", and served {sum(each.is_ok for each in reads)} of {len(reads)}, none with an old value"
    rules = [*dict.fromkeys(MONOTONIC if mode == SEQUENTIAL else FRESH for mode in modes)]
    return Witness(behind[0].node, text, [behind[0], behind[-1]], reads, rules=rules)


@situation(*RULES, needs=(PACKETS, FRESH_READS))
async def lagging_follower_is_read(stage: Stage) -> Witness:
    """A follower gets reads of writes whose acknowledgements have overtaken its own messages."""
    node = stage.others(leader := await stage.elect())[0]
    await stage.delay([leader], [node], share=0.4)
    behind, reads = [], list[Request]()
    for turn in range(ROUNDS):
        if turn == ROUNDS // 2 and DISK in stage.faults.kinds:  # the leader's response may then overtake the entry
            await stage.slow_disk(node, stage.delay_s(0.2))
        reads.extend(await _keep_reading(stage, node, await _write(stage, leader, 1), lambda: True))
        await stage.observer.refresh(leader, node)
        behind += [stage[node]] * (stage[node].role == "follower" and stage[node].reached < stage[leader].reached)
        await stage.within(stage.observer.limit_s, lambda: all(each.done() for each in reads))
    return await _witness(stage, behind, reads, "before it knew that they were committed")


@situation(*RULES, needs=(KILL, LONE_START, FRESH_READS))
async def restarted_follower_is_read(stage: Stage) -> Witness:
    """A follower gets reads as soon as it runs again, and while it catches up."""
    down = await stage.kill(node := stage.others(leader := await stage.elect())[0])
    await stage.connect(stage.others(node))
    writes = await _write(stage, leader, ROUNDS)
    await stage.restart(down)
    until_ns = stage.now() + stage.election_s * 1e9 / 2
    reads = await _keep_reading(stage, node, writes[: len(writes) // 2], lambda: stage.now() > until_ns)
    await stage.undo(down)
    await stage.observer.refresh()
    behind, goal = stage.since(reads[0].invocation.time, node), stage[leader].reached
    await stage.connect(stage.nodes)
    reads += await _keep_reading(stage, node, writes[len(writes) // 2 :], lambda: stage[node].reached >= goal)
    return await _witness(stage, behind, reads, "after a restart, before it had heard from a leader")


@situation(*RULES, needs=(PACKETS, SNAPSHOTS, FRESH_READS))
async def follower_is_read_during_snapshot(stage: Stage) -> Witness:
    """A follower gets reads until it has installed the snapshot that it needs."""
    rest = stage.others(node := stage.others(await stage.elect())[0])
    await slow_down_snapshots(stage, node)
    await stage.connect(rest)
    index = await stage.compact(rest, stage[await stage.elect(*rest)].end)
    writes = await _write(stage, await stage.elect(*rest), 3 * ROUNDS)
    await stage.connect(stage.nodes)
    await stage.follow(node)
    reads = await _keep_reading(stage, node, writes, lambda: stage[node].reached >= index)
    await stage.installed(node, index)
    polls = stage.since(reads[0].invocation.time, node)
    behind = [poll for poll in polls if poll.role == "follower" and poll.reached < index]
    return await _witness(stage, behind, reads, "while it was waiting for a snapshot")


@situation(ONCE, DEFINITE, needs=(PAUSE, READS))
async def forwarded_write_loses_leader(stage: Stage) -> Witness:
    """A follower has forwarded a write that took effect, and loses its leader before it gets the response.

    It may send the write again when it has a new leader, or after a timeout. So it gets one soon, and then late."""
    soon = await _lose_responses(stage, alone_s=0)
    await settle(stage)
    late = await _lose_responses(stage, alone_s=3 * stage.election_s)
    if soon and late:
        return late
    if witness := soon or late:
        text = f"{witness.text}, but only {'briefly' if soon else 'for three elections'}"
        return witness._replace(text=text, may_be_luck=True)
    raise NotReached("no write took effect while a follower was still waiting for its response")


async def _forward_writes(stage: Stage, node: str, leader: str) -> list[Request]:
    writes = [stage.requests.write(node, stage.requests.new_key()) for _ in range(ROUNDS)]
    await stage.responses(leader, writes)
    if not any(each.is_ok and each.completion and not each.completion.served_by for each in writes):
        raise Unsupported("needs followers that forward writes")
    return writes


async def _lose_responses(stage: Stage, alone_s: float) -> Witness | None:
    node, *_ = rest = stage.others(leader := await stage.elect())
    requests = stage.requests
    writes = await _forward_writes(stage, node, leader)
    # A client may need several requests to create a key, and then only the first would get through.
    before, existing = stage[node], [each.key for each in writes if each.is_ok and stage.attempt % 2 == 0]
    cut = stage.begin_cut([rest, stage.others(node)], [(node, leader)])
    assert cut is not None
    if existing:
        await stage.within(stage.recovery_s, lambda: stage.faults.is_applied(cut))
    while len(writes) == ROUNDS or cut.result is None:
        writes.append(requests.write(node, existing.pop() if existing else requests.new_key()))
        await stage.sleep(READ_INTERVAL_S)
    await stage.replace_cut(cut, [rest, stage.others(node)])
    pause = await stage.pause(node)
    checks = {each: requests.read(leader, each.key) for each in writes if not each.done()}
    await stage.responses(leader, [*checks.values()])
    applied = [write for write, read in checks.items() if _shows(read, write)]
    # A second execution shows only in a value that has been overwritten meanwhile.
    overwritten = await stage.responses(leader, [requests.write(leader, each.key) for each in applied])
    await stage.connect(stage.others(node) if alone_s else rest)
    if not overwritten or all(each.done() for each in applied):
        return None
    await stage.undo(pause)
    if alone_s:
        await stage.within(alone_s, lambda: all(each.done() for each in applied))
        await stage.connect(rest)
    await stage.commit(*rest)
    await stage.within(stage.election_s, lambda: all(each.done() for each in applied))
    text = f"{node} lost its leader {leader} before it had the responses to writes that had taken effect"
    rules = [ONCE, DEFINITE] if requests.workload.numbered_update == "write" else [DEFINITE]
    return Witness(node, text, [before, stage[node]], applied, rules=rules)


def _shows(read: Request, write: Request) -> bool:
    value = read.completion.value if read.completion and read.is_ok else None
    return write.invocation.value in (value if isinstance(value, list) else [value])
