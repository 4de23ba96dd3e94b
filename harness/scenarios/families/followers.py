"""Requests at a follower. The history decides, by the read mode of each workload."""

from __future__ import annotations

from collections.abc import Callable
from itertools import cycle, islice
from math import ceil
from typing import Final

from raftstorm.scenarios import NotReached, Poll, Request, Stage, Unsupported, Witness, scenario

INTERVAL_S: Final = 0.02
ROUNDS: Final = 4


@scenario("Read freshness", "Monotonic reads", needs=["packets", "follower reads"])
async def lagging_follower_is_read(stage: Stage) -> Witness:
    """A follower gets reads of writes whose acknowledgements have overtaken its own messages."""
    leader = await stage.elect()
    follower = stage.others(leader)[0]
    await stage.delay([leader], [follower], share=0.4)
    behind = []
    reads: list[Request] = []
    for turn in range(ROUNDS):
        if turn == ROUNDS // 2 and stage.has("disk"):  # the leader's response may then overtake the entry
            await stage.slow_disk(follower, stage.delay_s(0.2))
        writes = await _write_for_each_mode(stage, leader, 1)
        reads += [stage.read(follower, write.key, after=write) for write in writes]
        await stage.sleep(INTERVAL_S)
        await stage.refresh(leader, follower)
        if stage[follower].role == "follower" and stage[follower].reached < stage[leader].reached:
            behind.append(stage[follower])
        await stage.finish(reads, stage.step_s)
    return await _served_no_old_value(stage, behind, reads, "before it knew that they were committed")


@scenario("Read freshness", "Monotonic reads", needs=["kill", "status without a majority", "follower reads"])
async def restarted_follower_is_read(stage: Stage) -> Witness:
    """A follower gets reads as soon as it runs again, and while it catches up."""
    leader = await stage.elect()
    follower = stage.others(leader)[0]
    down = await stage.kill(follower)
    await stage.connect(stage.others(follower))
    writes = await _write_for_each_mode(stage, leader, ROUNDS)
    # A read that waits keeps its client, so each phase has writes and clients of its own.
    early_writes = writes[: len(writes) // 2]
    late_writes = writes[len(writes) // 2 :]
    await stage.begin_restart(down)
    until = stage.now() + stage.election_s * 1e9 / 2
    reads = await _keep_reading(stage, follower, early_writes, lambda: stage.now() > until)
    await stage.undo(down)
    await stage.refresh()
    behind = stage.since(reads[0].sent, follower)
    goal = stage[leader].reached
    await stage.connect(stage.nodes)
    reads += await _keep_reading(stage, follower, late_writes, lambda: stage[follower].reached >= goal)
    return await _served_no_old_value(stage, behind, reads, "after a restart, before it had heard from a leader")


@scenario(
    "Read freshness",
    "Monotonic reads",
    needs=["packets", "snapshots", "follower reads"],
    tries={"share": (0.5, 0.05, 0)},
)
async def follower_is_read_during_snapshot(stage: Stage, share: float) -> Witness:
    """A follower gets reads until it has installed the snapshot that it needs.

    This share of the snapshot passes, and the rest is held for a while. Where that is impossible, it is delayed."""
    passed_bytes = ceil(share * await stage.enlarge_snapshots())
    min_bytes = await stage.size_above_heartbeat() if share and stage.has("real nodes") else 0
    leader = await stage.elect()
    follower = stage.others(leader)[0]
    majority = stage.others(follower)
    await stage.connect(majority)
    leader = await stage.elect(*majority)
    index = await stage.compact(majority, stage[leader].end)
    leader = await stage.elect(*majority)
    writes = await _write_for_each_mode(stage, leader, 3 * ROUNDS)
    if min_bytes:
        holds = [await stage.hold_connection(node, follower, min_bytes, after_bytes=passed_bytes) for node in majority]
    else:
        holds = [await stage.delay(majority, [follower], share=0.4)]
    await stage.connect(stage.nodes)
    await stage.follow_during_hold(follower)

    def is_installed() -> bool:
        return stage[follower].reached >= index

    # A read that waits keeps its client, so each phase has writes and clients of its own.
    half = len(writes) // 2
    until = stage.now() + 2 * stage.election_s * 1e9
    reads = await _keep_reading(stage, follower, writes[:half], lambda: is_installed() or stage.now() > until)
    await stage.undo(*holds)
    reads += await _keep_reading(stage, follower, writes[half:], is_installed)
    await stage.installed(follower, index, seconds=stage.step_s + stage.recovery_s)
    if min_bytes and not any(hold.affected_traffic for hold in holds):
        raise NotReached(f"no part of the snapshot for {follower} was held")
    behind = [poll for poll in stage.since(reads[0].sent, follower) if poll.role == "follower" and poll.reached < index]
    return await _served_no_old_value(stage, behind, reads, "while it was waiting for a snapshot")


async def _write_for_each_mode(stage: Stage, leader: str, count: int) -> list[Request]:
    """Returns acknowledged writes. Each has a client of its own, which knows its index."""
    keys = [stage.new_key(read_mode=mode) for mode in count * stage.follower_read_modes]
    writes = [stage.write(leader, key) for key in keys]
    if await stage.responses(leader, writes) < len(writes):
        raise NotReached(f"{leader} did not acknowledge every write")
    return writes


async def _keep_reading(stage: Stage, node: str, writes: list[Request], until: Callable[[], bool]) -> list[Request]:
    """Lets the clients of these writes take turns to read them at a node."""
    reads = []
    latest: dict[Request, Request] = {}
    turns = cycle(writes)
    deadline = stage.now() + stage.recovery_s * 1e9
    while True:
        for write in islice(turns, len(stage.follower_read_modes)):
            if write not in latest or latest[write].done():
                latest[write] = stage.read(node, write.key, after=write)
                reads.append(latest[write])
        await stage.sleep(INTERVAL_S)
        if until() or stage.now() >= deadline:
            return reads


async def _served_no_old_value(stage: Stage, behind: list[Poll], reads: list[Request], when: str) -> Witness:
    """`behind` are the statuses in which the follower lacked what the reads asked for."""
    if not behind:
        raise NotReached(f"no poll showed a read at a follower {when}")
    await stage.finish(reads, stage.step_s)
    if any(read.was_redirected for read in reads):
        reads = [read for read in reads if read.is_ok and not read.was_redirected]
    if not reads:
        remedy = "Nothing needs to change, unless followers can serve reads themselves."
        raise Unsupported("a client that does not send a follower's reads to another node", remedy)

    follower = behind[0].node
    modes = sorted({read.mode for read in reads})
    served = sum(read.is_ok for read in reads)
    text = f"{follower} was sent {' and '.join(modes)} reads of acknowledged writes {when}"
    text += f", and served {served} of {len(reads)}, none with an old value"
    rules = ["Monotonic reads" if mode == "sequential" else "Read freshness" for mode in modes]
    return Witness(follower, text, [behind[0], behind[-1]], rules=rules)


@scenario("At-most-once execution", "Definite failures", needs=["pause", "reads"], tries={"keys_exist": (True, False)})
async def forwarded_write_loses_leader(stage: Stage, keys_exist: bool) -> Witness:
    """A follower has forwarded a write that took effect, and loses its leader before it gets the response.

    It may send the write again when it has a new leader, or after a timeout. So it gets one soon, and then late."""
    soon = await _lose_responses(stage, keys_exist, alone_s=0)
    await stage.settle()
    late = await _lose_responses(stage, keys_exist, alone_s=3 * stage.election_s)
    if soon and late:
        return late
    if soon:
        return soon._replace(text=f"{soon.text}, but only briefly", may_be_luck=True)
    if late:
        return late._replace(text=f"{late.text}, but only for three elections", may_be_luck=True)
    raise NotReached("no write took effect while a follower was still waiting for its response")


async def _lose_responses(stage: Stage, keys_exist: bool, alone_s: float) -> Witness | None:
    old_leader = await stage.elect()
    followers = stage.others(old_leader)
    follower = followers[0]
    before = stage[follower]
    writes = await _forward_without_responses(stage, follower, old_leader, keys_exist)
    pause = await stage.pause(follower)
    checks = {write: stage.read(old_leader, write.key) for write in writes if not write.done()}
    await stage.responses(old_leader, list(checks.values()))
    applied = [write for write, read in checks.items() if read.shows(write)]
    # A second execution shows only in a value that has been overwritten meanwhile.
    overwrites = [stage.write(old_leader, write.key) for write in applied]
    overwritten = await stage.responses(old_leader, overwrites)
    await stage.connect(stage.others(follower) if alone_s else followers)
    if not overwritten or all(write.done() for write in applied):
        return None

    await stage.undo(pause)
    if alone_s:
        await stage.finish(applied, alone_s)
        await stage.connect(followers)
    await stage.commit(*followers)
    text = f"{follower} lost its leader {old_leader} before it had the responses to writes that had taken effect"
    rules = ["Definite failures"]
    if applied[0].overwrites:
        rules.append("At-most-once execution")
    return Witness(follower, text, [before, stage[follower]], applied, rules=rules)


async def _forward_without_responses(stage: Stage, follower: str, leader: str, keys_exist: bool) -> list[Request]:
    """Keeps sending a follower writes while the link from its leader is being cut. Returns the writes."""
    writes = [stage.write(follower) for _ in range(ROUNDS)]
    await stage.responses(leader, writes)
    if not any(write.is_ok and not write.was_redirected for write in writes):
        raise Unsupported("followers that forward writes")

    cut = stage.begin_connect(stage.others(leader), stage.others(follower), one_way=[(follower, leader)])
    existing_keys = []
    if keys_exist:  # a client may need several requests to create a key, and only the first gets through
        existing_keys = [write.key for write in writes if write.is_ok]
        await stage.within(stage.recovery_s, cut.is_in_place)
    while True:
        key = existing_keys.pop() if existing_keys else None
        writes.append(stage.write(follower, key))
        await stage.sleep(INTERVAL_S)
        if cut.is_verified:
            await stage.confirm(cut)
            return writes
