"""What counts as committed, and who knows it: sections 5.3, 5.4.2 and 8 of the Raft paper."""

from __future__ import annotations

from itertools import product
from typing import Final

from raftstorm.harness.scenarios.faults import PACKETS, PAUSE
from raftstorm.harness.scenarios.observer import NotReached, Unsupported
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.stage import Stage, Witness

READ_INTERVAL_NS: Final = 25_000_000


async def figure_8(stage: Stage) -> Witness:
    """A leader copies entries of an earlier term to a majority, before any of its own term (5.4.2).

    If a new leader appends an entry at once, the old ones must fill a whole batch. But one that steps back through a
    follower's log entry by entry may lose its office before it has copied so many. So the attempts try both."""
    stage.needs("commit", "last_index", "last_term", faults=[PACKETS])
    near, _ = stage.halves(leader := await stage.elect())
    await stage.delay([leader], near)
    old = await stage.append(leader, stage.rng.randint(2, 4) if stage.attempt % 2 else stage.rng.randint(90, 120))
    await stage.depose(leader)
    common, began_ns = max(stage[node].end for node in near), stage.now()
    await stage.connect([leader, *near])
    await stage.wait(lambda: all(stage[node].end >= old.end for node in near), f"{leader} did not copy its old entries")
    stage.say(f"{leader} has copied its log up to entry {old.end}")
    await stage.look()
    for poll in stage.since(began_ns, *near):
        if poll.end > common and poll.last_term is not None and poll.last_term < poll.term:
            text = (
                f"in term {poll.term}, {poll.node} got entries of term {poll.last_term} from {leader}, and no newer one"
            )
            return Witness(leader, text, [old, poll])
    raise NotReached(f"{leader} sent {old.end - common} old entries together with one of its new term")


async def follower_commit_bound(stage: Stage) -> Witness:
    """A follower with stale entries hears of a commit index beyond them (figure 2, AppendEntries, step 5).

    After a restart, it may also be sent a batch that ends before the first of them."""
    stage.needs("last_index", faults=[PACKETS])
    await stage.commit(count=stage.rng.randint(60, 80))
    old, leader, common = await stage.diverge(stale=3, committed=4)
    await stage.connect()
    await stage.depose(leader, rest := stage.others(old.node))  # the next leader does not know where the logs diverge
    await stage.connect(rest)
    leader = await stage.commit(*rest)
    if stage.crash_kind in stage.faults.kinds and stage.starts_alone:
        await stage.undo(await stage.crash(old.node))
    await stage.delay(stage.nodes, [old.node])
    committed, began_ns = stage[leader], stage.now()
    await stage.connect(stage.nodes)
    await stage.commit()
    await stage.see([old.node], lambda poll: poll.reached >= committed.reached, f"{old.node} did not catch up")
    for poll in stage.since(began_ns, old.node):
        if poll.term >= committed.term and poll.role == "follower" and poll.reached <= common:
            text = f"{old.node} followed in term {poll.term} with stale entries up to {old.end}"
            return Witness(old.node, f"{text}, when entry {committed.reached} was committed", [old, committed, poll])
    raise NotReached(f"{old.node} replaced its stale entries as soon as it learnt the new term")


async def new_leader_reads(stage: Stage) -> Witness:
    """A new leader gets reads before it knows that the last write of its predecessor is committed (section 8)."""
    stage.needs("commit", faults=[PACKETS])
    near, far = stage.halves(old := await stage.elect())
    new, key, term = near[0], stage.requests.new_key(), stage[old].term
    await stage.delay([*near, *far], [old, new], share=0.15)
    await stage.connect([old, *near])  # the others fall behind, so the next commit will take several round trips
    cut = None
    while cut is None or cut.result is None:  # the last acknowledgements arrive when the leader can no longer send
        stage.requests.write(old, key)
        await stage.sleep(0.03)
        cut = cut or stage.begin_cut([[new, *far]], [*product(near, [old])])
    await stage.replace_cut(cut, [[new, *far]])
    if stage.attempt and stage.crash_kind in stage.faults.kinds:  # most servers forget their commit index
        await stage.undo(await stage.crash(new))
    began_ns, reads = stage.now(), list[Request]()

    def has_read() -> bool:
        is_due = not reads or reads[-1].invocation.time < stage.now() - READ_INTERVAL_NS
        if stage[new].term > term and is_due:
            reads.append(stage.requests.read(new, key))
        return any(each.is_ok for each in reads)

    await stage.wait(has_read, f"{new} served no read")
    for poll in stage.since(began_ns, new):
        if poll.role == "leader" and poll.reached < stage[old].reached:
            text = f"{new} got reads while it led term {poll.term} with the commit index {poll.reached}"
            return Witness(new, f"{text}, after {old} had committed entry {stage[old].reached}", [stage[old], poll])
    raise NotReached("the new leader knew of every commit when it was first polled")


async def late_acknowledgement(stage: Stage) -> Witness:
    """A node leads again, and a follower's acknowledgements are of entries that have been replaced since (5.3)."""
    if len(stage.nodes) < 5:
        raise Unsupported("needs five nodes")
    stage.needs("last_index", faults=[PACKETS, PAUSE])
    follower, *rest = stage.others(leader := await stage.elect())
    stale = await stage.append(leader, 20, [leader, follower], rest)
    await stage.within(stage.election_s, lambda: stage[follower].end >= stale.end)
    copied, hold = stage[follower], await stage.hold(follower, leader)
    await stage.connect(rest, one_way=[(follower, leader)])
    pause = await stage.pause(follower)  # it would campaign, and a newer term would depose the leader
    await stage.commit(*rest)
    await stage.connect([leader, *rest], one_way=[(follower, leader)])
    goal = stage[await stage.commit(leader, *rest)].end
    await stage.commit(leader, *rest)
    await stage.see([leader], lambda poll: poll.reached >= goal, f"{leader} did not catch up")
    await stage.connect(*([leader, node] for node in rest), one_way=[(follower, leader)])
    if successor := stage.observer.leader(rest):
        await stage.connect(*([leader, node] for node in rest if node != successor), one_way=[(follower, leader)])
    await stage.commit(leader)
    partners = [node for node in rest if node != successor][: len(stage.nodes) // 2 - 1]
    again = await stage.append(leader, 1, [leader, *partners], [leader, follower])
    await stage.undo(hold)
    await stage.connect()
    await stage.undo(pause)
    await stage.look()
    if again.end > copied.end:
        raise NotReached(f"the log of {leader} had grown beyond the entries that it had sent {follower}")
    text = f"{leader} had sent {follower} entries up to {copied.end} in term {stale.term}"
    return Witness(
        leader, f"{text}, and lacked one copy of another entry {again.end} in term {again.term}", [copied, again]
    )
