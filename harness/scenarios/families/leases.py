"""Reads under a leader's lease (dissertation, 6.4.1). The families `reads` and `transfers` have further ones.

A lease is safe if it has ended before a successor commits. So each scenario lets a successor overwrite a value as early
as it can, and then reads that value at the old leader. Only the history decides: a server may count its lease in any
way, or have none.

The old leader usually steps down a few tenths of a second after its successor's election. So no step in between waits
for the proof of a fault, and the messages to the old leader are delayed, which keeps it in its role for longer.
"""

from __future__ import annotations

from itertools import product
from typing import Final, NamedTuple

from raftstorm.scenarios import Fault, LostRace, NotReached, Poll, Request, Stage, Unsupported, Witness, names, scenario

JUMP_S: Final = 60.0
"""Longer than a lease, and than the steps that follow a jump."""
SHORT_DELAY: Final = 0.3
"""As a share of an election. A lease that is counted from a request outlasts it."""
LONG_DELAY: Final = 0.5
"""A leader still keeps its role with this one."""
WAITING_READS: Final = 8
TAKEOVER_S: Final = 0.08
"""About how long a successor needs for its election and a write, once its voters agree."""
NEAR_MISS: Final = 1.3
"""If the steps take less than this many times the lease, another attempt may be quick enough."""
STEPS_DOWN_EARLY: Final = "If a leader steps down before its successor can commit, nothing needs to change."


class Succession(NamedTuple):
    """Reads that an old leader got after its successor had overwritten the value."""

    successor: Poll
    reads: list[Request]
    old_leader: Poll
    """The first status after the reads were sent."""


async def _prepare(stage: Stage) -> tuple[Poll, str]:
    """Writes a key, and connects the clients that will have no time for that later. Returns the leader and the key."""
    key = stage.new_key()
    leader = await stage.commit(key=key)
    for follower in stage.others(leader):
        await stage.connect_clients(follower, 1)
    await stage.connect_clients(leader, WAITING_READS)
    await stage.glance()
    await stage.equal_logs()
    return stage[leader], key


def _still_leads(before: Poll, after: Poll) -> bool:
    return after.is_leader and after.term == before.term


def _require_leader(stage: Stage, before: Poll) -> None:
    if not _still_leads(before, stage[before.node]):
        raise NotReached(f"{before.node} lost its leadership too early", advice=STEPS_DOWN_EARLY)


async def _overwrite_and_read(stage: Stage, old_leader: str, successor: str, key: str) -> Succession:
    await stage.overwrite(successor, key)
    reads = stage.read_strongly(old_leader, key)
    await stage.refresh(old_leader)
    return Succession(stage[successor], reads, stage[old_leader])


def _read_as_leader(before: Poll, succession: Succession, circumstance: str) -> Witness:
    """A lease may just have run out, so one such read is not enough to pass."""
    old_leader = before.node
    successor = succession.successor.node
    if not _still_leads(before, succession.old_leader):
        reason = f"{old_leader} had stepped down when {successor} had changed the value"
        raise LostRace(reason, advice=STEPS_DOWN_EARLY)
    text = f"{old_leader} got a read as the leader of term {before.term}, {circumstance}"
    text += f" and {successor} had changed the value"
    polls = [before, succession.successor, succession.old_leader]
    return Witness(old_leader, text, polls, succession.reads, may_be_luck=True)


# A leader that reaches nobody


@scenario("Read freshness", needs=["clock", "pause", "reads"])
async def frozen_leader_loses_time(stage: Stage) -> Witness:
    """A leader wakes up to reads after it was replaced, and its wall clock is still before the end of its lease."""
    before, key = await _prepare(stage)
    old_leader = before.node
    followers = stage.others(old_leader)
    pause = await stage.pause(old_leader)
    await stage.connect(followers)
    jump = await stage.jump_clock([old_leader], -JUMP_S)
    successor = await stage.commit(*followers)
    await stage.overwrite(successor, key)
    leading = stage[successor]
    reads = stage.read_strongly(old_leader, key, at_least=WAITING_READS)
    await stage.undo(pause)
    await stage.glance()
    after = stage[old_leader]
    await stage.undo(jump)  # that verifies the jump, which was not possible during the pause
    await stage.finish(reads, stage.election_s)

    if not _still_leads(before, after):
        raise NotReached(f"{old_leader} may have stepped down before it handled a read", advice=STEPS_DOWN_EARLY)
    text = f"{old_leader} was paused as the leader of term {before.term}, and woke up to reads with its clock set back"
    return Witness(old_leader, f"{text}, after {successor} had changed the value", [before, leading, after])


async def _delay_responses(stage: Stage, leading: Poll) -> list[tuple[str, str]]:
    """Returns the delayed links. They must stay open during a cut, or it would drop what is on its way."""
    followers = stage.others(leading.node)
    await stage.delay(followers, [leading.node], LONG_DELAY)
    await stage.sleep(stage.delay_s(LONG_DELAY))
    _require_leader(stage, leading)
    return list(product(followers, [leading.node]))


@scenario("Read freshness", needs=["clock", "reads"])
async def cut_off_leader_loses_time(stage: Stage) -> Witness:
    """A leader's wall clock goes back just after its last heartbeat has got through."""
    before, key = await _prepare(stage)
    old_leader = before.node
    followers = stage.others(old_leader)
    delayed_links = []
    if stage.has("packets"):
        delayed_links = await _delay_responses(stage, before)
    async with stage.cutting(followers, one_way=delayed_links):
        jump = stage.begin_jump_clock([old_leader], -JUMP_S)
        successor = await stage.elect(*followers)
        succession = await _overwrite_and_read(stage, old_leader, successor, key)
    await stage.confirm(jump)

    if jump.verified_at > succession.reads[0].sent:
        raise LostRace(f"the clock of {old_leader} may have gone back only after the read")
    return _read_as_leader(before, succession, "after it was cut off, its clock had gone back,")


@scenario("Read freshness", needs=["packets", "reads"])
async def slow_responses_then_cut(stage: Stage) -> Witness:
    """A leader still gets responses while its followers' timers run out, so its lease must count from its requests."""
    before, key = await _prepare(stage)
    old_leader = before.node
    followers = stage.others(old_leader)
    await _delay_responses(stage, before)
    # The responses must lag by a whole election, and a leader would step down during one gap of that length.
    delayed_links = await _delay_responses(stage, before)
    async with stage.cutting(followers, one_way=delayed_links):
        successor = await stage.elect(*followers)
        succession = await _overwrite_and_read(stage, old_leader, successor, key)
    return _read_as_leader(before, succession, "after its last responses had come late")


@scenario("Read freshness", needs=["slow clock", "real nodes", "reads"])
async def slow_clock_leads(stage: Stage) -> Witness:
    """A leader with a slow clock is cut off from followers with fast ones, whose timers run out early."""
    await stage.lead(stage.slow_clocks[0])
    await stage.heal()
    before, key = await _prepare(stage)
    old_leader = before.node
    if old_leader not in stage.slow_clocks:
        raise LostRace(f"{old_leader} took over from the node with the slow clock")
    followers = stage.others(old_leader)
    async with stage.cutting(followers):
        successor = await stage.elect(*followers)
        succession = await _overwrite_and_read(stage, old_leader, successor, key)
    if succession.successor.term > before.term + 1:
        raise LostRace(f"{successor} won only a second election, by which time even too long a lease may have ended")
    return _read_as_leader(before, succession, "after it was cut off with a slow clock")


# A leader whose lease rests on a bare majority. Its other followers have lost it, and can reach those voters.


def _equal_candidate(stage: Stage, candidates: list[str], voters: list[str]) -> Poll:
    """Returns a candidate that the voters cannot refuse because of its log."""
    longest = max(stage[voter].end for voter in voters)
    for candidate in candidates:
        if stage[candidate].campaigns and stage[candidate].end >= longest:
            return stage[candidate]
    raise NotReached(f"no node campaigned with a log as long as that of {names(voters)}")


@scenario("Read freshness", needs=["packets", "reads"])
async def campaign_during_lease(stage: Stage) -> Witness:
    """A follower loses the leader, and asks for the votes of those who keep confirming the lease."""
    before, key = await _prepare(stage)
    old_leader = before.node
    voters, candidates = stage.halves(old_leader)
    followers = [*voters, *candidates]
    await stage.delay(voters, [old_leader], SHORT_DELAY)
    _require_leader(stage, before)
    succession = None
    async with stage.cutting([old_leader, *voters], followers):
        successor = await stage.within(3 * stage.election_s, lambda: stage.leader_among(*followers))
        if successor:
            succession = await _overwrite_and_read(stage, old_leader, successor, key)
    if succession:
        return _read_as_leader(before, succession, "after a follower had lost it")

    candidate = _equal_candidate(stage, candidates, voters)
    _require_leader(stage, before)
    text = f"{candidate.node} campaigned with a complete log and reached {names(voters)}"
    text += f", but nobody was elected while {old_leader} kept its majority"
    return Witness(old_leader, text, [before, candidate, stage[old_leader]])


class Challenge(NamedTuple):
    """A paused candidate, which asks a bare majority of the leader's voters as soon as it wakes up."""

    candidate: str
    voters: list[str]
    pause: Fault


async def _prepare_challenge(stage: Stage, leading: Poll) -> Challenge:
    leader = leading.node
    voters, outsiders = stage.halves(leader)
    await stage.connect([leader, *voters], [*voters, *outsiders])
    await stage.within(3 * stage.election_s, lambda: all(stage[node].campaigns for node in outsiders))
    if any(stage[node].term > leading.term for node in (leader, *voters)):
        reason = f"the voters did not ignore a candidate while they had a leader, so term {leading.term} ended"
        raise NotReached(reason, is_final=True, may_be_chance=True)
    candidate = _equal_candidate(stage, outsiders, voters).node
    rivals = [node for node in outsiders if node != candidate]
    if rivals:  # they would split the votes
        await stage.pause(*rivals)
    pause = await stage.pause(candidate)
    await stage.sleep(1.5 * stage.election_s)  # its timer runs out
    _require_leader(stage, leading)
    return Challenge(candidate, voters, pause)


async def _wake_up(stage: Stage, challenge: Challenge) -> int:
    """Returns when the candidate was first seen to run again, which is before the end of its pause is verified."""
    began = stage.now()
    await stage.undo(challenge.pause)
    return stage.since(began, challenge.candidate)[0].polled


async def _require_lease(
    stage: Stage, leading: Poll, voters: list[str], probes: list[Request], *, since: int, asked: int, what: str
) -> None:
    """Requires that a leader's lease would have outlasted the election of a candidate that has `asked` at that time.

    The `probes` are reads at that leader, which has had no majority `since` then."""
    leader = leading.node
    await stage.finish(probes, stage.election_s)
    served = [probe.sent for probe in probes if probe.is_ok]
    if not served:
        reason = f"{leader} served no read once it was cut off"
        remedy = "Nothing needs to change if there is none."
        raise Unsupported("a leader with a lease", remedy, because=reason, may_be_chance=True)

    lease_end = max(served)
    lease_s = (lease_end - since) / 1e9
    needed_s = (asked - since) / 1e9 + TAKEOVER_S
    if lease_s < needed_s:
        reason = f"{leader} served reads for {lease_s:.2f} s without a majority"
        reason += f", and {what} and an election take {needed_s:.2f} s"
        remedy = "Play it with a longer election timeout, or on an idle machine."
        if needed_s < NEAR_MISS * lease_s:
            raise LostRace(reason, advice=remedy)
        raise Unsupported("a longer lease", remedy, because=reason)
    for poll in stage.since(since, *voters):
        if poll.polled < lease_end and (poll.campaigns or poll.term > leading.term):
            raise LostRace(f"{poll.node} took part in an election during the lease, but nobody won it in time")


@scenario("Read freshness", needs=["clock", "pause", "reads"])
async def voter_clock_jumps(stage: Stage) -> Witness:
    """The wall clocks of those voters jump forward, beyond the time for which they must wait for their leader.

    The leader is cut off first, since its next heartbeat would hide the jump."""
    before, key = await _prepare(stage)
    old_leader = before.node
    challenge = await _prepare_challenge(stage, before)
    candidate, voters, _ = challenge
    async with stage.cutting([candidate, *voters]):
        cut = stage.now()
        with stage.reading(old_leader, key) as probes:
            await stage.jump_clock(voters, JUMP_S)
            asked = await _wake_up(stage, challenge)
            successor = await stage.elect(candidate, *voters)
        succession = await _overwrite_and_read(stage, old_leader, successor, key)

    probes += succession.reads
    await _require_lease(stage, before, voters, probes, since=cut, asked=asked, what="the jump")
    text = f"the clock of {names(voters)} jumped forward, and {candidate} could campaign, while {old_leader}"
    text += f" served reads without a majority, and none was stale after {successor} had changed the value"
    return Witness(old_leader, text, [before, succession.old_leader], may_be_luck=True)


@scenario("Read freshness", needs=["kill", "pause", "status without a majority", "reads"])
async def voter_restarts_during_lease(stage: Stage) -> Witness:
    """Those voters restart, and are asked for their votes before the lease that they have confirmed is over."""
    before, key = await _prepare(stage)
    old_leader = before.node
    challenge = await _prepare_challenge(stage, before)
    candidate, voters, _ = challenge
    down = await stage.kill(*voters)
    killed = stage.now()
    stage.begin_undo(down)  # a server takes longer to start than a cut, and the lease is running out
    async with stage.cutting([candidate, *voters]):
        if any(stage[voter].sent > killed for voter in voters):
            raise LostRace(f"a voter may have heard from {old_leader} again before the cut")
        with stage.reading(old_leader, key) as probes:
            restarted = await stage.begin_restart(down)
            asked = await _wake_up(stage, challenge)
            await stage.undo(down)
            successor = await stage.elect(candidate, *voters)
        succession = await _overwrite_and_read(stage, old_leader, successor, key)

    probes += succession.reads
    await _require_lease(stage, before, voters, probes, since=killed, asked=asked, what="a restart")
    text = f"{names(voters)} restarted, and {candidate} could campaign, while {old_leader}"
    text += f" served reads without a majority, and none was stale after {successor} had changed the value"
    return Witness(old_leader, text, [before, restarted, succession.old_leader], may_be_luck=True)
