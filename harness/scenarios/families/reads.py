"""Reads at a leader that is new or has been replaced: section 8 of the Raft paper, and 6.4 of Ongaro's dissertation."""

from __future__ import annotations

from itertools import product
from typing import Final

from raftstorm.scenarios import LostRace, NotReached, Poll, Request, Stage, Unsupported, Witness, names, scenario

READ_INTERVAL_NS: Final = 25_000_000
ARRIVAL_S: Final = 0.025
"""A read gets this long to reach its node."""
EARLIER_READS: Final = 10
WAITING_READS: Final = 8
"""A leader that wakes up may step down at any moment, and only the reads before that test it."""
STEPS_DOWN_AT_ONCE: Final = "Nothing needs to change, unless a longer election timeout keeps it in its role."


@scenario("Current-term commit before reads", needs=["packets", "reads"])
async def new_leader_reads(stage: Stage) -> Witness:
    """A new leader gets reads before it knows that the last write of its predecessor is committed (section 8)."""
    old_leader = await stage.elect()
    near, far = stage.halves(old_leader)
    new_leader = near[0]
    share = 0.35
    await stage.delay([*near, *far], [old_leader, new_leader], share)
    await stage.connect([old_leader, *near])  # the others fall behind, so the next commit will take several round trips

    # The last acknowledgements arrive when the old leader can no longer send.
    writes = [stage.write(old_leader)]
    await stage.sleep(0.03)
    cut = stage.begin_connect([new_leader, *far], one_way=product(near, [old_leader]))
    while not cut.is_verified:
        writes.append(stage.write(old_leader))
        await stage.sleep(0.03)
    await stage.confirm(cut)
    began = stage.now()
    await stage.within(stage.step_s, lambda: any(w.is_ok for w in writes) or all(w.done() for w in writes))
    if not any(write.is_ok for write in writes):
        raise LostRace(f"{old_leader} acknowledged no write while its followers' messages were delayed")

    reads: list[Request] = []

    def has_served_read() -> bool:
        if not reads or reads[-1].sent < stage.now() - READ_INTERVAL_NS:
            acknowledged = [write for write in writes if write.is_ok]
            reads.append(stage.read(new_leader, acknowledged[-1].key))
        return any(read.is_ok for read in reads)

    with stage.polling_closely(new_leader):
        await stage.wait(has_served_read, f"{new_leader} served no read")
    await stage.glance()

    committed = stage[old_leader]
    behind = [poll for poll in stage.since(began, new_leader) if poll.is_leader and poll.reached < committed.reached]
    if not behind or behind[-1].sent - behind[0].sent < stage.delay_s(share) * 1e9 + READ_INTERVAL_NS:
        raise NotReached(f"{new_leader} knew of every commit before a read could have been confirmed")
    stage.require(reads[0].sent < behind[-1].polled, f"{new_leader} got its first read only after its first commit")
    text = f"{new_leader} got reads while it led term {behind[0].term} with the commit index {behind[-1].reached}"
    text += f", after {old_leader} had committed entry {committed.reached}"
    # No status shows whether a read was confirmed before the first commit, or only together with it.
    return Witness(new_leader, text, [committed, behind[0], behind[-1]], may_be_luck=True)


@scenario("Leadership check before reads", needs=["pause", "reads"])
async def deposed_leader_is_asked(stage: Stage) -> Witness:
    """A leader wakes up to reads and a write, long after it was replaced (section 8)."""
    key = stage.new_key()
    old_leader = await stage.commit(key=key)
    followers = stage.others(old_leader)
    await stage.connect_clients(old_leader, WAITING_READS + 1)
    await stage.glance()
    before = stage[old_leader]
    pause = await stage.pause(old_leader)
    await stage.connect(followers)
    successor = await stage.commit(*followers)
    await stage.overwrite(successor, key)
    leading = stage[successor]
    reads = stage.read_strongly(old_leader, key, at_least=WAITING_READS)
    stage.write(old_leader)
    await stage.undo(pause)
    await stage.look()
    after = stage[old_leader]

    stage.require(leading.is_leader and leading.term > before.term, f"{old_leader} had not been replaced")
    still_leads = after.is_leader and after.term == before.term
    has_appended = before.last_index is not None and after.end > before.end
    reason = NotReached(f"{old_leader} may have stepped down before it handled a read", advice=STEPS_DOWN_AT_ONCE)
    stage.require(still_leads or has_appended, reason)
    text = f"{old_leader} got reads as the leader of term {before.term}"
    text += f", after {successor} had changed the value in term {leading.term}"
    return Witness(old_leader, text, [before, leading, after], reads, may_be_luck=not after.is_leader)


@scenario("Leadership check before reads", needs=["packets", "pause", "reads"])
async def late_response_to_read(stage: Stage) -> Witness:
    """A deposed leader gets reads, and between them responses to its earlier heartbeats (dissertation, 6.4)."""
    key = stage.new_key()
    old_leader = await stage.commit(key=key)
    near, far = stage.halves(old_leader)
    followers = [*near, *far]
    await stage.connect([old_leader, *near])  # the others then campaign first, and have no link to the old leader
    await stage.within(3 * stage.election_s, lambda: stage[far[0]].campaigns)
    before = stage[old_leader]
    hold = await stage.hold(near, [old_leader])
    await stage.sleep(0.4 * stage.election_s)
    pause = await stage.pause(old_leader)  # a leader that counts ticks then does not notice its lost majority
    await stage.connect(followers, one_way=product(near, [old_leader]))
    successor = await stage.commit(*followers)
    await stage.overwrite(successor, key)
    leading = stage[successor]

    await stage.undo(pause)
    reads = stage.read_strongly(old_leader, key)
    await stage.glance()
    asked = stage[old_leader]
    if not asked.is_leader:
        reason = f"{old_leader} stepped down before the responses could be released"
        raise NotReached(reason, is_final=True, may_be_chance=True, advice=STEPS_DOWN_AT_ONCE)
    with stage.reading(old_leader, key) as later_reads:  # a lease that is counted from a response begins again
        await stage.undo(hold)
        await stage.glance()
    reads += later_reads
    reads += stage.read_strongly(old_leader, key)
    await stage.refresh(old_leader)
    last_term = stage[old_leader].term
    await stage.finish(reads, stage.election_s)

    if last_term != before.term:
        raise NotReached(f"{old_leader} may have learnt of term {last_term} before it handled the old responses")
    stage.require(leading.is_leader and leading.term > before.term, f"{old_leader} had not been replaced")
    text = f"{old_leader} got reads in term {before.term}, before and after old responses of {names(near)}"
    return Witness(old_leader, f"{text}, when {successor} had changed the value", [before, leading, asked])


@scenario("Leadership check before reads", needs=["packets", "reads"], tries={"elections": (1.5, 0.9, 2.5)})
async def read_follows_waiting_read(stage: Stage, elections: float) -> Witness:
    """A deposed leader gets a second read while the responses that confirm its first are still on their way."""
    key = stage.new_key()
    old_leader = await stage.commit(key=key)
    followers = stage.others(old_leader)
    await stage.connect_clients(old_leader, 4)
    before = stage[old_leader]
    delay_s = await stage.delay_gradually(followers, [old_leader], elections)
    _require_same_term(stage, before)
    first_reads = stage.read_strongly(old_leader, key)
    await stage.sleep(stage.election_s / 8)  # some leaders ask only with their next heartbeat
    async with stage.cutting(followers, one_way=product(followers, [old_leader])):
        successor = await stage.commit(*followers, key=key)
        second_reads = stage.read_strongly(old_leader, key)
        await stage.sleep(ARRIVAL_S)
        waiting = [read for read in first_reads if not read.is_ok and not read.is_refused]
        is_in_time = stage.now() < first_reads[0].sent + delay_s * 1e9
        await stage.refresh(old_leader)
        asked = stage[old_leader]
    with stage.polling_closely(old_leader):
        await stage.finish([*waiting, *second_reads], delay_s + stage.election_s)

    # The client may have given up on the first read, although the leader has not.
    responded = first_reads[0].sent + round((delay_s + stage.election_s / 8) * 1e9)
    has_outlasted = any(poll.is_leader and poll.term == before.term for poll in stage.since(responded, old_leader))
    has_timed_out = any(read.done() and not read.is_ok and not read.is_refused for read in waiting)
    is_confirmed = any(read.is_ok and not read.was_redirected for read in waiting)
    has_led = asked.is_leader and asked.term == before.term
    if not (has_led and (is_confirmed or (has_timed_out and is_in_time and has_outlasted))):
        raise LostRace(f"{old_leader} confirmed no earlier read as the leader after {successor} had changed the value")
    text = f"{old_leader} got a read in term {before.term} after {successor} had changed the value"
    text += ", and then the responses that confirmed an earlier one"
    return Witness(old_leader, text, [before, stage[successor], asked], second_reads)


@scenario(
    "Leadership check before reads", needs=["last_index", "packets", "pause", "reads"], tries={"elections": (2, 3, 3)}
)
async def earlier_term_confirms_read(stage: Stage, elections: float) -> Witness:
    """A node leads again, and is deposed. It gets a read, and then responses from its first term as the leader."""
    key = stage.new_key()
    leader = await stage.commit(key=key)
    near, far = stage.halves(leader)
    held_links = list(product(far, [leader]))
    first = stage[leader]
    for _ in range(EARLIER_READS):  # a number that the responses carry is then higher than in the next term
        await stage.responses(leader, stage.read_strongly(leader, key))
    hold = await stage.hold(far, [leader])
    await stage.responses(leader, stage.read_strongly(leader, key))
    await stage.sleep(stage.election_s / 4)
    pause = await stage.pause(*far)
    again = await _lead_again(stage, first, near, held_links)

    await stage.connect_clients(leader, 2)
    await stage.delay_gradually(near, [leader], elections)
    _require_same_term(stage, again)
    await stage.connect([*near, *far], one_way=[*held_links, *product(near, [leader])])
    await stage.undo(pause)
    successor = await stage.commit(*near, *far, key=key)
    reads = stage.read_strongly(leader, key)
    await stage.sleep(ARRIVAL_S)
    await stage.refresh(leader)
    asked = stage[leader]
    were_waiting = not all(read.done() for read in reads)
    await stage.undo(hold)
    await stage.finish(reads, stage.election_s)

    if not (asked.is_leader and asked.term == again.term and were_waiting):
        raise NotReached(f"{leader} had no read as the leader of term {again.term} when the responses were released")
    text = f"{leader} had a read in term {again.term}, after {successor} had changed the value"
    text += f", when what {names(far)} had sent it since term {first.term} was released"
    # No record shows whether it had stepped down when they arrived.
    return Witness(leader, text, [first, again, stage[successor], asked], reads, may_be_luck=True)


def _require_same_term(stage: Stage, leading: Poll) -> None:
    if not stage[leading.node].is_leader or stage[leading.node].term != leading.term:
        advice = "If a leader steps down when its responses take longer than an election, nothing needs to change."
        reason = f"{leading.node} lost its leadership while its responses were delayed"
        raise NotReached(reason, is_final=True, may_be_chance=True, advice=advice)


async def _lead_again(stage: Stage, first: Poll, voters: list[str], one_way: list[tuple[str, str]]) -> Poll:
    """Lets a leader win a further term without a restart, which would lose the messages that wait for it."""
    leader = first.node
    await stage.append(leader, 1, one_way=one_way)

    def is_deposed() -> bool:
        return not stage[leader].is_leader or all(stage[voter].term > first.term for voter in voters)

    if not await stage.within(4 * stage.election_s, is_deposed):
        because = f"{leader} kept its role without a majority, and its followers their term"
        raise Unsupported("a way to end a term without a restart", because=because)
    if stage.has_pre_vote:  # they are still in the old term, and would accept its entry
        await stage.drop_messages(*voters)
    await stage.connect([leader, *voters], one_way=one_way)
    winner = await stage.commit(leader, *voters)
    if winner != leader or stage[leader].term == first.term:
        raise LostRace(f"{leader} did not win a further term")
    return stage[leader]
