"""What counts as committed, and who knows it: sections 5.3, 5.4.2 and 8 of the Raft paper."""

from __future__ import annotations

from itertools import pairwise, product
from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios.faults import KILL, PACKETS, PAUSE
from raftstorm.harness.scenarios.observer import FOLLOWERS_LOG, LostRace, NotReached, Suspicious, Unsupported
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.scenario import Witness, scenario
from raftstorm.harness.scenarios.stage import FIVE_NODES, LONE_START, READS, Stage

READ_INTERVAL_NS: Final = 25_000_000
STOP_NS: Final = 40_000_000
"""A commit index has stopped if it stays the same for this long, just after it rose by several entries at once."""


@scenario("own-term-is-counted", needs=("commit", "last_index", "last_term", PACKETS))
async def figure_8(stage: Stage) -> Witness:
    """A leader copies entries of an earlier term to a majority, before any of its own term (5.4.2).

    If a new leader appends an entry at once, the old ones must fill a whole batch. But one that steps back through a
    follower's log entry by entry may lose its office before it has copied so many. So the attempts try both."""
    near, _ = stage.halves(leader := await stage.elect())
    count = stage.rng.randint(2, 4) if stage.attempt % 2 else stage.rng.randint(90, 120)
    await stage.connect_clients(leader, count)
    await stage.delay([leader], near, share=0.3)
    old = await stage.append(leader, count)
    await stage.depose(leader)
    if stage.has_pre_vote:  # they are still in the old term, and would accept its appends
        await stage.drop_messages(*near)
    began_ns = stage.now()
    await stage.connect([leader, *near])

    def old_copy(node: str) -> Poll | None:
        """Returns the first poll in which a node has got entries in a new term, but none of that term."""
        steps = pairwise(stage.since(began_ns, node))
        grown = (later for earlier, later in steps if earlier.term == later.term and earlier.end < later.end)
        return next(
            (poll for poll in grown if poll.end > old.reached and (poll.last_term or poll.term) < poll.term), None
        )

    def has_copied() -> bool:
        return all(old_copy(node) or stage[node].end >= old.end for node in near)

    with stage.polling_closely(leader):
        await stage.wait(has_copied, f"{leader} did not copy its old entries")
        await stage.observer.refresh(leader)
        leading, copies = stage[leader], [*filter(None, map(old_copy, near))]
        stage.say(f"{leader} has begun to copy its entries of term {old.term}")
        await stage.look()
        if not copies:  # its first commit may still tell
            await stage.within(2 * stage.election_s, lambda: stage[leader].reached > old.reached)
            await stage.glance()
    if stop := _stop_at_old_entry(stage, old, began_ns):
        text = f"{leader} led term {stop.term}, and its commit index stopped at entry {stop.commit} of term {old.term}"
        raise Suspicious(f"{text}, which only an entry of its own term may commit")
    if not copies:
        reason = f"no poll showed the {old.uncommitted} old entries of {leader} on a follower without a newer one"
        raise NotReached(reason)
    text = f"in term {leading.term}, {leader} copied entries of term {old.term} to {join_and(sorted(near))}"
    return Witness(leader, f"{text}, and left them uncommitted meanwhile", [old, *copies, leading])


def _stop_at_old_entry(stage: Stage, old: Poll, began_ns: int) -> Poll | None:
    """Returns a poll in which the leader's commit index rests among the entries that it had appended alone.

    By the rule, it jumps over them. If it shows the progress of the state machine, it passes through without a stop."""
    polls = stage.since(began_ns, old.node)
    others = stage.since(old.polled, *(node for node in stage.nodes if node != old.node))
    if any(poll.role == "leader" for poll in others):
        return None
    inherited = max(poll.reached for poll in stage.since(old.polled, old.node) if poll.term == old.term)
    on_all_nodes = min(stage[node].end for node in stage.nodes)  # section 5.4.2 allows it to commit these
    for before, poll in pairwise(polls):
        commit = poll.commit or 0
        has_jumped = max(before.reached + 1, inherited, on_all_nodes) < commit <= old.end
        same = [each for each in polls if (each.role, each.term, each.commit) == ("leader", poll.term, commit)]
        if has_jumped and poll.term > old.term and same and same[-1].sent - same[0].polled >= STOP_NS:
            return same[-1]
    return None


@scenario("commits-follow-the-match", needs=("last_index", PACKETS, KILL, LONE_START))
async def follower_commit_bound(stage: Stage) -> Witness:
    """An append ends before a follower's stale entries, and has a commit index beyond them (figure 2, step 5).

    The leader must back up by more than a batch. Some go back to the follower's commit index, which a restart resets,
    some to the beginning of its last term, and some one step for each rejection, which can pile up."""
    await stage.commit(count=stage.rng.randint(70, 90))
    old, leader = await stage.diverge(stale=3, committed=4)
    leader = await stage.reelect(leader, old.node)
    await stage.undo(await stage.kill(old.node))
    restarted, committed = stage[old.node], stage[leader]
    pauses = [await stage.pause(old.node)] if stage.attempt and PAUSE in stage.faults.kinds else []
    await stage.delay(stage.nodes, [old.node])
    await stage.connect(stage.nodes)
    if pauses:  # it wakes up to many appends, and rejects them all at once
        await stage.sleep(4 * stage.election_s)
        await stage.undo(*pauses)
    await stage.see([old.node], lambda poll: poll.reached > restarted.reached, f"{old.node} accepted no append")
    await stage.look()
    polls = [restarted, *stage.since(restarted.polled + 1, old.node)]
    advances = [(one, other) for one, other in pairwise(polls) if one.reached < other.reached <= old.reached]
    # The first advance may have come from a snapshot.
    is_append = advances and stage.shows_snapshots and (advances[0][1].snapshot_index or 0) < advances[0][1].reached
    if not (advances := advances[0 if is_append else 1 :]):
        reason = f"the leader never backed up so far that an append ended before the stale entries of {old.node}"
        raise NotReached(reason, is_final=stage.attempt > 0)
    text = f"{old.node} had stale entries from {old.reached + 1} on, and committed only up to {advances[0][1].reached}"
    return Witness(
        old.node, f"{text} when its leader had committed {committed.reached}", [old, committed, *advances[0]]
    )


@scenario("reads-wait-for-a-commit", needs=(PACKETS, READS))
async def new_leader_reads(stage: Stage) -> Witness:
    """A new leader gets reads before it knows that the last write of its predecessor is committed (section 8)."""
    near, far = stage.halves(old := await stage.elect())
    new, share, writes, reads = near[0], 0.35, list[Request](), list[Request]()
    await stage.delay([*near, *far], [old, new], share)
    await stage.connect([old, *near])  # the others fall behind, so the next commit will take several round trips
    cut = None
    while cut is None or cut.result is None:  # the last acknowledgements arrive when the leader can no longer send
        writes.append(stage.requests.write(old, stage.requests.new_key()))
        await stage.sleep(0.03)
        cut = cut or stage.begin_cut([[new, *far]], [*product(near, [old])])
    await stage.replace_cut(cut, [[new, *far]])
    began_ns = stage.now()

    def has_read() -> bool:
        stage.observer.hasten(new)
        acknowledged = [each.invocation.key for each in writes if each.is_ok]
        if not reads or reads[-1].invocation.time < stage.now() - READ_INTERVAL_NS:
            reads.append(stage.requests.read(new, str(acknowledged[-1])))
        return any(each.is_ok for each in reads)

    await stage.within(stage.observer.limit_s, lambda: any(it.is_ok for it in writes) or all(map(Request.done, writes)))
    if not any(each.is_ok for each in writes):
        raise LostRace(f"{old} acknowledged no write while its followers' messages were delayed")
    await stage.wait(has_read, f"{new} served no read")
    await stage.glance()
    committed = stage[old]
    behind = [poll for poll in stage.since(began_ns, new) if poll.role == "leader" and poll.reached < committed.reached]
    if not behind or behind[-1].sent - behind[0].sent < stage.delay_s(share) * 1e9 + READ_INTERVAL_NS:
        raise NotReached(f"{new} knew of every commit before a read could have been confirmed")
    text = f"{new} got reads while it led term {behind[0].term} with the commit index {behind[-1].reached}"
    text += f", after {old} had committed entry {committed.reached}"
    # No poll shows whether a read was confirmed before the first commit, or only together with it.
    return Witness(new, text, [committed, behind[0], behind[-1]], [*writes, *reads], may_be_luck=True)


@scenario("committed-by-a-quorum", needs=(FIVE_NODES, "last_index", PACKETS, PAUSE))
async def late_acknowledgement(stage: Stage) -> Witness:
    """A node leads again, and a follower's acknowledgements are of entries that have been replaced since (5.3)."""
    follower, *rest = stage.others(leader := await stage.elect())
    stale, back = await stage.append(leader, 20, [leader, follower], rest), [(follower, leader)]
    if stage[follower].last_index is None:
        raise Unsupported(FOLLOWERS_LOG)
    await stage.within(3 * stage.election_s, lambda: stage[follower].end >= stale.end)
    copied, hold = stage[follower], await stage.hold([follower], [leader])
    await stage.glance()
    if stage[leader].role != "leader":
        raise NotReached(f"{leader} stepped down before an acknowledgement could be held")
    await stage.connect(rest, one_way=back)
    pause = await stage.pause(follower)  # it would campaign, and a newer term would depose the leader
    await stage.commit(*rest)
    await stage.connect([leader, *rest], one_way=back)
    goal = stage[await stage.commit(leader, *rest)].end
    await stage.commit(leader, *rest)
    await stage.see([leader], lambda poll: poll.reached >= goal, f"{leader} did not catch up")
    await stage.connect(*([leader, node] for node in rest), one_way=back)
    if successor := stage.observer.leader(rest):
        await stage.connect(*([leader, node] for node in rest if node != successor), one_way=back)
    await stage.commit(leader)
    partners = [node for node in rest if node != successor][: len(stage.nodes) // 2 - 1]
    await stage.append(leader, 1, [leader, *partners], [leader, follower])
    await stage.undo(hold)
    await stage.glance()
    again, copies = stage[leader], [stage[node] for node in partners]
    await stage.connect()
    await stage.undo(pause)
    await stage.look()
    text = f"{follower} had acknowledged entries up to {copied.end} in term {stale.term}, and {leader} did not count"
    text += f" that for another entry {again.end} in term {again.term}"
    return Witness(leader, text, [stale, copied, *copies, again, stage[leader]])
