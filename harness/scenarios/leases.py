"""Reads under a leader's lease (dissertation, 6.4.1). transfers.py and deposed_leaders.py have two more such scenarios.

A lease is safe if it has ended before a successor commits. So each scenario lets a successor overwrite a value as early
as it can, and then reads that value at the old leader. Only the history decides: a server may count its lease in any
way, or have none.

The old leader usually steps down a few tenths of a second after its successor's election. So no step in between waits
for the proof of a fault, and the messages to the old leader are delayed, which keeps it in its role for longer.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product
from typing import Final, NamedTuple

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios.clocks import JUMP_S, begin_jump, end_jump_of_paused_node, verified_at
from raftstorm.harness.scenarios.deposed_leaders import WAITING_READS, overwrite, reading, send_waiting_reads
from raftstorm.harness.scenarios.faults import CLOCK, KILL, PACKETS, PAUSE, Fault
from raftstorm.harness.scenarios.observer import LostRace, NotReached, campaigns
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.scenario import Witness, situation
from raftstorm.harness.scenarios.stage import LONE_START, READS, REAL_NODES, SLOW_CLOCK, Nodes, Stage

FRESH: Final = "reads-see-what-is-committed"
SHORT_DELAY: Final = 0.3
"""As a share of an election. A lease that is counted from a request outlasts it."""
LONG_DELAY: Final = 0.5
"""A leader still keeps its role with this one."""
TAKEOVER_S: Final = 0.08
"""About how long a successor needs for its election and a write, once its voters agree."""
NEAR_MISS: Final = 1.3
"""If the steps take less than this many times the lease, another attempt may be quick enough."""


class Succession(NamedTuple):
    """Reads that an old leader got after its successor had overwritten the value."""

    successor: Poll
    write: Request
    reads: list[Request]
    old_leader: Poll
    """The first poll after the reads were sent."""

    @property
    def read_ns(self) -> int:
        return self.reads[0].invocation.time or 0


async def _prepare(stage: Stage) -> tuple[Poll, str]:
    """Writes a key, and connects the clients that will have no time for that later. Returns the leader and the key."""
    key = stage.requests.new_key()
    leader = await stage.commit(key=key)
    for follower in stage.others(leader):
        await stage.connect_clients(follower, 1)
    await stage.connect_clients(leader, WAITING_READS)
    await stage.glance()
    await stage.equal_logs()
    return stage[leader], key


def _still_leads(before: Poll, after: Poll) -> bool:
    return after.role == "leader" and after.term == before.term


def _require_leader(stage: Stage, before: Poll) -> None:
    if not _still_leads(before, stage[before.node]):
        raise NotReached(f"{before.node} lost its leadership too early")


async def _overwrite_and_read(stage: Stage, old_leader: str, successor: str, key: str) -> Succession:
    write = stage.requests.write(successor, key)
    if not await stage.responses(successor, [write]):
        raise LostRace(f"{successor} did not acknowledge its first write")
    reads = stage.requests.read_strongly(old_leader, key)
    stage.say(f"{successor} leads term {stage[successor].term}, and overwrites {key}. Send {old_leader} a read of it")
    await stage.observer.refresh(old_leader)
    return Succession(stage[successor], write, reads, stage[old_leader])


async def _witness(stage: Stage, before: Poll, succession: Succession, circumstance: str) -> Witness:
    """A lease may just have run out, so one such read is not enough to pass."""
    reads = succession.reads
    await stage.within(stage.election_s, lambda: all(read.done() for read in reads))
    if not _still_leads(before, succession.old_leader):
        raise LostRace(f"{before.node} had stepped down when {succession.successor.node} had changed the value")
    text = f"{before.node} got a read as the leader of term {before.term}, {circumstance}"
    text += f" and {succession.successor.node} had changed the value"
    polls = [before, succession.successor, succession.old_leader]
    return Witness(before.node, text, polls, [succession.write, *reads], may_be_luck=True)


# A leader that reaches nobody


@situation(FRESH, needs=(CLOCK, PAUSE, READS))
async def frozen_leader_loses_time(stage: Stage) -> Witness:
    """A leader wakes up to reads after it was replaced, and its wall clock is still before the end of its lease."""
    before, key = await _prepare(stage)
    old_leader = before.node
    pause = await stage.pause(old_leader)
    await stage.connect(stage.others(old_leader))
    jump = begin_jump(stage, [old_leader], -JUMP_S)
    await stage.faults.confirm(jump)
    write, successor = await overwrite(stage, key, old_leader)
    if not write.is_ok:
        raise NotReached(f"{successor.node} did not acknowledge the write")

    reads = send_waiting_reads(stage, old_leader, key)
    stage.say(f"send {old_leader} reads of {key}")
    await stage.undo(pause)
    await stage.glance()
    after = stage[old_leader]
    await end_jump_of_paused_node(stage, jump)
    await stage.within(stage.election_s, lambda: all(read.done() for read in reads))
    if not _still_leads(before, after):
        raise NotReached(f"{old_leader} may have stepped down before it handled a read")
    text = f"{old_leader} was paused as the leader of term {before.term}, and woke up to reads with its clock set back"
    text += f", after {successor.node} had changed the value"
    return Witness(old_leader, text, [before, successor, after], [write, *reads])


async def _delay_responses(stage: Stage, leader: Poll) -> list[tuple[str, str]]:
    """Returns the delayed links. They must stay open during a cut, or it would drop what is on its way."""
    followers = stage.others(leader.node)
    await stage.delay(followers, [leader.node], LONG_DELAY)
    await stage.sleep(stage.delay_s(LONG_DELAY))
    _require_leader(stage, leader)
    return [*product(followers, [leader.node])]


@situation(FRESH, needs=(CLOCK, READS))
async def cut_off_leader_loses_time(stage: Stage) -> Witness:
    """A leader's wall clock goes back just after its last heartbeat has got through."""
    before, key = await _prepare(stage)
    old_leader = before.node
    followers = stage.others(old_leader)
    delayed = await _delay_responses(stage, before) if PACKETS in stage.faults.kinds else []
    async with stage.cutting(followers, one_way=delayed):
        jump = begin_jump(stage, [old_leader], -JUMP_S)
        successor = await stage.elect(*followers)
        succession = await _overwrite_and_read(stage, old_leader, successor, key)
    if await verified_at(stage, jump) > succession.read_ns:
        raise LostRace(f"the clock of {old_leader} may have gone back only after the read")
    return await _witness(stage, before, succession, "after it was cut off, its clock had gone back,")


@situation(FRESH, needs=(PACKETS, READS))
async def slow_responses_then_cut(stage: Stage) -> Witness:
    """A leader still gets responses while its followers' timers run out, so its lease must count from its requests."""
    before, key = await _prepare(stage)
    old_leader = before.node
    followers = stage.others(old_leader)
    await _delay_responses(stage, before)
    # The responses must lag by a whole election, and a leader would step down during one gap of that length.
    delayed = await _delay_responses(stage, before)
    async with stage.cutting(followers, one_way=delayed):
        successor = await stage.elect(*followers)
        succession = await _overwrite_and_read(stage, old_leader, successor, key)
    return await _witness(stage, before, succession, "after its last responses had come late")


@situation(FRESH, needs=(SLOW_CLOCK, REAL_NODES, READS))
async def slow_clock_leads(stage: Stage) -> Witness:
    """A leader with a slow clock is cut off from followers with fast ones, whose timers run out early."""
    await stage.lead(stage.slow_clocks[0])
    await stage.heal()
    await stage.wait_for_tcp()
    before, key = await _prepare(stage)
    old_leader = before.node
    if old_leader not in stage.slow_clocks:
        raise LostRace(f"{old_leader} took over from the node with the slow clock")
    followers = stage.others(old_leader)
    async with stage.cutting(followers):
        successor = await stage.elect(*followers)
        succession = await _overwrite_and_read(stage, old_leader, successor, key)
    return await _witness(stage, before, succession, "after it was cut off with a slow clock")


# A leader whose lease rests on a bare majority. Its other followers have lost it, and can reach those voters.


def _equal_candidate(stage: Stage, candidates: Nodes, voters: Nodes) -> Poll:
    """Returns a candidate that the voters cannot refuse because of its log."""
    longest = max(stage[voter].end for voter in voters)
    for candidate in candidates:
        if campaigns(stage[candidate]) and stage[candidate].end >= longest:
            return stage[candidate]
    raise NotReached(f"no node campaigned with a log as long as that of {join_and(sorted(voters))}")


@situation(FRESH, needs=(PACKETS, READS))
async def campaign_during_lease(stage: Stage) -> Witness:
    """A follower loses the leader, and asks for the votes of those who keep confirming the lease."""
    before, key = await _prepare(stage)
    old_leader = before.node
    voters, candidates = stage.halves(old_leader)
    await stage.delay(voters, [old_leader], SHORT_DELAY)
    _require_leader(stage, before)
    followers = [*voters, *candidates]
    async with stage.cutting([old_leader, *voters], followers):
        successor = await stage.within(3 * stage.election_s, lambda: stage.observer.leader(followers))
        if successor:
            succession = await _overwrite_and_read(stage, old_leader, successor, key)
    if successor:
        return await _witness(stage, before, succession, "after a follower had lost it")

    candidate = _equal_candidate(stage, candidates, voters)
    _require_leader(stage, before)
    text = f"{candidate.node} campaigned with a complete log and reached {join_and(sorted(voters))}"
    text += f", but nobody was elected while {old_leader} kept its majority"
    return Witness(old_leader, text, [before, candidate, stage[old_leader]])


class Challenge(NamedTuple):
    """A paused candidate, which asks a bare majority of the leader's voters as soon as it wakes up."""

    candidate: str
    voters: list[str]
    pause: Fault


async def _prepare_challenge(stage: Stage, leader: Poll) -> Challenge:
    voters, outsiders = stage.halves(leader.node)
    await stage.connect([leader.node, *voters], [*voters, *outsiders])
    await stage.within(3 * stage.election_s, lambda: all(campaigns(stage[node]) for node in outsiders))
    if any(stage[node].term > leader.term for node in (leader.node, *voters)):
        reason = f"needs voters that ignore candidates while they have a leader: term {leader.term} ended without that"
        raise NotReached(reason, is_final=stage.attempt > 0)
    candidate = _equal_candidate(stage, outsiders, voters).node
    rivals = [node for node in outsiders if node != candidate]
    if rivals:  # they would split the votes
        await stage.pause(*rivals)
    pause = await stage.pause(candidate)
    await stage.sleep(1.5 * stage.election_s)  # its timer runs out
    _require_leader(stage, leader)
    return Challenge(candidate, voters, pause)


async def _wake_up(stage: Stage, pause: Fault) -> int:
    """Returns when the candidate was first seen to run again, which is before the end of its pause is verified."""
    began_ns = stage.now()
    await stage.undo(pause)
    return stage.since(began_ns, *pause.stops)[0].polled


async def _require_lease(
    stage: Stage, leader: Poll, voters: Nodes, probes: Sequence[Request], *, since_ns: int, asked_ns: int, what: str
) -> None:
    """Requires that a leader's lease would have outlasted the election of a candidate that asked at `asked_ns`.

    The `probes` are reads at that leader, which has had no majority since `since_ns`."""
    await stage.within(stage.election_s, lambda: all(probe.done() for probe in probes))
    served_ns = [probe.invocation.time or 0 for probe in probes if probe.is_ok]
    if not served_ns:
        reason = f"needs a leader with a lease: {leader.node} served no read once it was cut off"
        raise NotReached(reason, is_final=stage.attempt > 0)

    lease_end_ns = max(served_ns)
    lease_s = (lease_end_ns - since_ns) / 1e9
    needed_s = (asked_ns - since_ns) / 1e9 + TAKEOVER_S
    if lease_s < needed_s:
        reason = f"needs a longer lease: {leader.node} served reads for {lease_s:.2f} s without a majority"
        reason += f", and {what} and an election take {needed_s:.2f} s"
        if needed_s < NEAR_MISS * lease_s:
            raise LostRace(reason)
        raise NotReached(reason, is_final=True)
    for poll in stage.since(since_ns, *voters):
        if poll.polled < lease_end_ns and (campaigns(poll) or poll.term > leader.term):
            raise LostRace(f"{poll.node} took part in an election during the lease, but nobody won it in time")


@situation(FRESH, needs=(CLOCK, PAUSE, READS))
async def voter_clock_jumps(stage: Stage) -> Witness:
    """The wall clocks of those voters jump forward, beyond the time for which they must wait for their leader.

    The leader is cut off first, since its next heartbeat would hide the jump."""
    before, key = await _prepare(stage)
    old_leader = before.node
    candidate, voters, pause = await _prepare_challenge(stage, before)
    async with stage.cutting([candidate, *voters]):
        cut_ns = stage.now()
        with reading(stage, old_leader, key) as probes:
            jump = begin_jump(stage, voters, JUMP_S)
            await stage.faults.confirm(jump)
            asked_ns = await _wake_up(stage, pause)
            successor = await stage.elect(candidate, *voters)
        succession = await _overwrite_and_read(stage, old_leader, successor, key)
    probes += succession.reads
    await _require_lease(stage, before, voters, probes, since_ns=cut_ns, asked_ns=asked_ns, what="the jump")
    text = f"the clock of {join_and(sorted(voters))} jumped forward, and {candidate} could campaign, while {old_leader}"
    text += f" served reads without a majority, and none was stale after {successor} had changed the value"
    return Witness(old_leader, text, [before, succession.old_leader], succession.reads, may_be_luck=True)


@situation(FRESH, needs=(KILL, PAUSE, LONE_START, READS))
async def voter_restarts_during_lease(stage: Stage) -> Witness:
    """Those voters restart, and are asked for their votes before the lease that they have confirmed is over."""
    before, key = await _prepare(stage)
    old_leader = before.node
    candidate, voters, pause = await _prepare_challenge(stage, before)
    down = await stage.kill(*voters)
    killed_ns = stage.now()
    down.lifecycle.give_up()  # a server takes longer to start than a cut, and the lease is running out
    async with stage.cutting([candidate, *voters]):
        if any(stage[voter].sent > killed_ns for voter in voters):
            raise LostRace(f"a voter may have heard from {old_leader} again before the cut")
        with reading(stage, old_leader, key) as probes:
            restarted = await stage.restart(down)
            asked_ns = await _wake_up(stage, pause)
            await stage.undo(down)
            successor = await stage.elect(candidate, *voters)
        succession = await _overwrite_and_read(stage, old_leader, successor, key)
    probes += succession.reads
    await _require_lease(stage, before, voters, probes, since_ns=killed_ns, asked_ns=asked_ns, what="a restart")
    text = f"{join_and(sorted(voters))} restarted, and {candidate} could campaign, while {old_leader}"
    text += f" served reads without a majority, and none was stale after {successor} had changed the value"
    return Witness(old_leader, text, [before, restarted, succession.old_leader], succession.reads, may_be_luck=True)
