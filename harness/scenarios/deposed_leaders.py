"""A leader that has been replaced without knowing it: sections 5.1, 5.3, 7 and 8 of the Raft paper."""

from __future__ import annotations

from raftstorm.checkers.traces.entries import DISCARD_NS
from raftstorm.harness.scenarios.faults import PACKETS, PAUSE
from raftstorm.harness.scenarios.observer import NotReached
from raftstorm.harness.scenarios.stage import Stage, Witness


async def deposed_leader_is_asked(stage: Stage) -> Witness:
    """A leader wakes up to a read and a write, long after it was replaced (section 8)."""
    stage.needs(faults=[PAUSE])
    key = stage.requests.new_key()
    rest = stage.others(old := await stage.commit(key=key, count=2))
    before, pause = stage[old], await stage.pause(old)
    await stage.connect(rest)
    new = stage[await stage.commit(*rest, key=key)]
    requests = [stage.requests.read(old, key), stage.requests.write(old, stage.requests.new_key())]
    await stage.undo(pause)
    await stage.within(stage.election_s, lambda: all(each.completion for each in requests))
    if stage[old].term >= new.term and stage[old].role == "follower":
        raise NotReached(f"{old} had learnt of the new term")
    text = f"{old}, the leader of term {before.term}, got a read and a write after {new.node} had committed in term"
    return Witness(old, f"{text} {new.term}", [before, new])


async def deposed_leader_appends(stage: Stage) -> Witness:
    """A deposed leader's entries reach a follower that has committed others (figure 2, AppendEntries, step 1)."""
    stage.needs("last_index", faults=[PAUSE])
    rest = stage.others(old := await stage.elect())
    stale = await stage.append(old, stage.rng.randint(3, 8), rest)
    pause = await stage.pause(old)
    new = stage[await stage.commit(*rest, count=2)]
    follower = stage.others(old, new.node)[0]
    await stage.connect([old, follower])
    await stage.undo(pause)
    told = await stage.see([old], lambda poll: poll.term >= new.term, f"{old} did not reach {follower}")
    await stage.look()
    text = (
        f"{old} returned to {follower} with entries of term {stale.term}, when others of term {new.term} were committed"
    )
    return Witness(follower, text, [stale, new, told])


async def short_stale_log(stage: Stage) -> Witness:
    """A former leader returns with a few stale entries, and the new log is longer (figure 7)."""
    old, leader, _ = await stage.diverge(stale=stage.rng.randint(1, 3), committed=stage.rng.randint(4, 6))
    if old.end >= (new := stage[leader]).end:
        raise NotReached(f"the stale log of {old.node} was not the shorter one")
    return Witness(old.node, f"{old.node} returned with stale entries up to {old.end}, of {new.end}", [old, new])


async def long_stale_log(stage: Stage) -> Witness:
    """A former leader returns with stale entries beyond the end of the new log (figure 7)."""
    old, leader, _ = await stage.diverge(stale=stage.rng.randint(30, 70), committed=stage.rng.randint(1, 2))
    if old.end <= (new := stage[leader]).end:
        raise NotReached(f"the stale log of {old.node} was not the longer one")
    text = f"{old.node} returned with stale entries up to {old.end}, when the log ended at {new.end}"
    return Witness(old.node, text, [old, new])


async def short_stale_log_gets_snapshot(stage: Stage) -> Witness:
    """A former leader gets a snapshot beyond its log, which lacks a key that it has (figure 13, steps 7 and 8)."""
    stage.needs(snapshots=True)
    await stage.commit(key=(key := stage.requests.new_key(deletable=stage.requests.can_delete)))
    old, leader, _ = await stage.diverge(stale=stage.rng.randint(1, 5), committed=1)
    if stage.requests.can_delete:
        await stage.responses(leader, [stage.requests.delete(leader, key)])
    index = await stage.compact(stage.others(old.node), old.end)
    await stage.heal()
    text = f"{old.node} had stale entries up to {old.end}, and got a snapshot that covers entry {index}"
    return Witness(old.node, text, [old, await stage.installed(old.node, index)])


async def long_stale_log_gets_snapshot(stage: Stage) -> Witness:
    """A former leader gets a snapshot that ends in the middle of its stale entries (figure 13, step 7)."""
    stage.needs(snapshots=True)
    old, _, common = await stage.diverge(stale=stage.rng.randint(70, 90) * (1 + stage.attempt // 2), committed=1)
    index = await stage.compact(stage.others(old.node), common)
    if old.end <= index:
        raise NotReached(f"no snapshot ended among the stale entries of {old.node}, from {common + 1} to {old.end}")
    if PACKETS in stage.faults.kinds:
        await stage.delay([old.node], stage.nodes, share=0.3)
    await stage.connect(stage.nodes)
    installed = await stage.installed(old.node, index)
    if installed.last_term == old.term:  # the next append would remove the evidence
        await stage.connect()
        await stage.within(1.2 * DISCARD_NS / 1e9, lambda: stage[old.node].last_term != old.term)
    text = f"{old.node} had stale entries up to {old.end}, and got a snapshot that covers entry {index}"
    return Witness(old.node, text, [old, installed])
