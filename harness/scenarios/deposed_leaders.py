"""A leader that has been replaced without knowing it: sections 5.1, 5.3, 7 and 8 of the Raft paper."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import product
from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.raft.entries import DISCARD_NS
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios.faults import KILL, PACKETS, PAUSE
from raftstorm.harness.scenarios.observer import NotReached, campaigns
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.scenario import Witness, scenario
from raftstorm.harness.scenarios.stage import READS, SNAPSHOTS, Stage

WAITING_READS: Final = 8
"""A leader that wakes up may step down at any moment, and only the reads before that test it."""
READ_INTERVAL_S: Final = 0.03


@contextmanager
def reading(stage: Stage, node: str, key: str) -> Iterator[list[Request]]:
    """Meanwhile, a node gets read after read, also if it leaves a few of them waiting. Yields the reads."""

    async def read() -> None:
        while True:
            waiting = Counter(each.invocation.read for each in reads if not each.done())
            modes = [mode for mode in stage.requests.strong_modes if waiting[mode] < WAITING_READS]
            reads.extend(stage.requests.read_in_mode(node, key, mode) for mode in modes)
            await stage.observer.world.sleep(READ_INTERVAL_S)

    reads: list[Request] = []
    task = stage.observer.world.spawn(read(), name="reads")
    try:
        yield reads
    finally:
        task.cancel()


def send_waiting_reads(stage: Stage, paused: str, key: str) -> list[Request]:
    reads: list[Request] = []
    while len(reads) < WAITING_READS:
        reads += stage.requests.read_strongly(paused, key)
    return reads


async def overwrite(stage: Stage, key: str, old: str) -> tuple[Request, Poll]:
    """Lets the others elect a leader, and change a value. Returns that write, and the new leader."""
    leader = await stage.commit(*stage.others(old))
    await stage.responses(leader, [write := stage.requests.write(leader, key)])
    stage.say(f"{leader} overwrites {key}")
    return write, stage[leader]


@scenario("reads-are-confirmed", needs=(PAUSE, READS))
async def deposed_leader_is_asked(stage: Stage) -> Witness:
    """A leader wakes up to reads and a write, long after it was replaced (section 8)."""
    old = await stage.commit(key=(key := stage.requests.new_key()))
    await stage.connect_clients(old, WAITING_READS + 1)
    await stage.glance()
    before, pause = stage[old], await stage.pause(old)
    await stage.connect(stage.others(old))
    write, new = await overwrite(stage, key, old)
    reads = send_waiting_reads(stage, old, key)
    stage.requests.write(old, stage.requests.new_key())
    stage.say(f"send {old} reads of {key}, and a write")
    await stage.undo(pause)
    await stage.look()
    after = stage[old]
    await stage.within(stage.election_s, lambda: all(each.completion for each in reads))
    text = f"{old} got reads as the leader of term {before.term}, after {new.node} had changed the value in term"
    is_race = after.role != "leader"
    return Witness(old, f"{text} {new.term}", [before, new, after], [write, *reads], may_be_luck=is_race)


@scenario("reads-are-confirmed", needs=(PACKETS, PAUSE, READS))
async def late_response_to_read(stage: Stage) -> Witness:
    """A deposed leader gets reads, and between them responses to its earlier heartbeats (dissertation, 6.4)."""
    old = await stage.commit(key=(key := stage.requests.new_key()))
    near, far = stage.halves(old)
    await stage.connect([old, *near])  # the others then campaign first, and the next leader has no link to this one
    await stage.within(3 * stage.election_s, lambda: campaigns(stage[far[0]]))
    before, hold = stage[old], await stage.hold(near, [old])
    await stage.sleep(0.4 * stage.election_s)
    pause = await stage.pause(old)  # a leader that counts ticks then does not notice its lost majority
    await stage.connect(stage.others(old), one_way=product(near, [old]))
    write, new = await overwrite(stage, key, old)
    await stage.undo(pause)
    reads = stage.requests.read_strongly(old, key)
    stage.say(f"send {old} a read of {key}")
    await stage.glance()
    leading = stage[old]
    if leading.role != "leader":
        reason = f"{old} stepped down before the responses could be released, which a longer election timeout may avoid"
        raise NotReached(reason, is_final=stage.attempt > 0)
    with reading(stage, old, key) as later_reads:  # a lease that is counted from a response begins anew
        await stage.undo(hold)
        await stage.glance()
    reads += later_reads + stage.requests.read_strongly(old, key)
    await stage.observer.refresh(old)
    waiting = stage[old]
    await stage.within(stage.election_s, lambda: all(read.done() for read in reads))
    if waiting.term != before.term:
        raise NotReached(f"{old} may have learnt of term {waiting.term} before it handled the old responses")
    text = f"{old} got reads in term {before.term}, before and after old responses of {join_and(sorted(near))}, when"
    return Witness(old, f"{text} {new.node} had changed the value", [before, new, leading], [write, *reads])


@scenario("only-conflicts-are-cut", needs=("last_index", PACKETS, PAUSE))
async def deposed_leader_appends(stage: Stage) -> Witness:
    """A deposed leader's entries reach a follower that has committed others (figure 2, AppendEntries, step 1)."""
    follower, *_ = rest = stage.others(old := await stage.elect())
    await stage.connect_clients(old, count := stage.rng.randint(6, 9))
    hold = await stage.hold([old], [follower])
    if not stage.attempt:  # a leader that steps down quickly needs its writes sooner
        await stage.connect(rest, one_way=[(old, follower)])
    stale = await stage.append(old, count, rest, one_way=[(old, follower)])
    await stage.glance()
    if stage[follower].last_index not in (None, stale.reached):
        raise NotReached(f"the first entry that waited for {follower} was not a stale one")
    pause = await stage.pause(old)
    new = stage[await stage.commit(*rest, count=2, together=False)]
    await stage.see([follower], lambda poll: poll.reached > stale.reached, f"{follower} learnt of no commit")
    await stage.connect([old, follower])
    await stage.observer.refresh(follower)
    before = stage[follower]
    await stage.undo(hold)
    await stage.glance()
    await stage.undo(pause)
    await stage.see([old], lambda poll: poll.term >= new.term, f"{old} did not reach {follower}", before.polled)
    await stage.look()
    polls = stage.since(before.polled, follower)  # its log rightly grows once one of the two has won an election
    won = [poll.term for poll in stage.since(before.polled, old, follower) if poll.role == "leader"]
    after = [poll for poll in polls if not any(before.term < term <= poll.term for term in won)][-1]
    if (before.snapshot_index or 0) > stale.reached:
        raise NotReached(f"a snapshot of {follower} covered the entries that {old} sent")
    text = (
        f"{follower} kept its entries of term {new.term} when the appends of {old} from term {stale.term} were let in"
    )
    return Witness(follower, text, [stale, before, after], may_be_luck=not stage.shows_snapshots)


@scenario("committed-for-good", needs=("last_index", READS))
async def short_stale_log(stage: Stage) -> Witness:
    """A former leader returns with a few stale entries, and the new log is longer (figure 7)."""
    old, leader = await stage.diverge(stale=stage.rng.randint(2, 3), committed=stage.rng.randint(5, 6))
    if old.end >= stage[leader].end:
        raise NotReached(f"the stale log of {old.node} was not the shorter one")
    return await _replace_stale_entries(stage, old, stage[leader])


@scenario("previous-entries-match", "only-committed-is-applied", needs=("last_index", KILL, READS))
async def long_stale_log(stage: Stage) -> Witness:
    """A former leader returns with stale entries beyond the end of the new log, where the first append begins."""
    old, leader = await stage.diverge(stale=stage.rng.randint(30, 70), committed=2)
    leader = await stage.reelect(leader, old.node)
    await stage.kill(old.node)  # or else TCP might first deliver the previous leader's appends
    if old.end <= stage[leader].end:
        raise NotReached(f"the stale log of {old.node} was not the longer one")
    return await _replace_stale_entries(stage, old, stage[leader])


async def _replace_stale_entries(stage: Stage, old: Poll, new: Poll) -> Witness:
    await stage.heal()
    await stage.wait_for_tcp()
    back = await stage.see([old.node], lambda poll: poll.reached > old.reached, f"{old.node} did not catch up")
    has_entry = any(entry.position == old.reached + 1 for entry in back.entries)
    if not has_entry and await stage.has_compacted(new.node, old.reached + 1):
        raise NotReached(f"{old.node} may have got a snapshot instead of entries")
    text = f"{old.node} replaced its stale entries {old.reached + 1} to {old.end}"
    text += f", when the leader's log ended at {new.end}"
    return Witness(old.node, text, [old, new, back], may_be_luck=not stage.shows_snapshots)


@scenario("snapshots-replace-the-state", needs=("last_index", SNAPSHOTS))
async def short_stale_log_gets_snapshot(stage: Stage) -> Witness:
    """A former leader gets a snapshot beyond its log, which lacks a key that it has (figure 13, steps 7 and 8)."""
    await stage.commit(key=(key := stage.requests.new_key(deletable=stage.requests.can_delete)))
    await stage.compact(stage.nodes, stage[await stage.elect()].end)  # every node then has the key after a restart too
    old, leader = await stage.diverge(stale=stage.rng.randint(1, 5), committed=1)
    deletes = [stage.requests.delete(leader, key)] if stage.requests.can_delete else []
    await stage.responses(leader, deletes)
    index = await stage.compact(stage.others(old.node), old.end)
    await stage.heal()
    text = f"{old.node} had a key that was deleted while it was cut off, and got a snapshot that covers entry {index}"
    return Witness(old.node, text, [old, await stage.installed(old.node, index)], deletes)


@scenario("snapshots-replace-other-logs", needs=("last_index", SNAPSHOTS))
async def long_stale_log_gets_snapshot(stage: Stage) -> Witness:
    """A former leader gets a snapshot that ends in the middle of its stale entries (figure 13, step 7)."""
    old, _ = await stage.diverge(stale=stage.rng.randint(70, 90) * (1 + stage.attempt // 2), committed=1)
    index = await stage.compact(stage.others(old.node), old.reached)
    if old.end <= index:
        raise NotReached(
            f"no snapshot ended among the stale entries of {old.node}, from {old.reached + 1} to {old.end}"
        )
    if PACKETS in stage.faults.kinds:
        await stage.delay([old.node], stage.nodes, share=0.4)
    await stage.connect(stage.nodes)
    installed = await stage.installed(old.node, index)
    if installed.end >= old.end:  # the next append would remove the evidence
        await stage.connect()
        await stage.within(1.2 * DISCARD_NS / 1e9, lambda: stage[old.node].end < old.end)
        installed = stage[old.node]
    text = (
        f"{old.node} had stale entries up to {old.end}, and discarded them for a snapshot up to entry {installed.end}"
    )
    return Witness(old.node, text, [old, installed])
