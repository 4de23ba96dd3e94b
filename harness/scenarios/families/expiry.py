"""State that expires: locks with a time to live, and the sessions that recognise a retry (dissertation, 6.3).

Whatever a node decides by its own clock, the others decide at another place in the log. And a time to live that is
measured on the wall clock ends early when that jumps. The checkers of the workloads `leases` and `sessions` decide.
"""

from __future__ import annotations

from typing import Final

from raftstorm.scenarios import LostRace, NotReached, Request, Stage, Witness, scenario

JUMP_S: Final = 60.0
LONGER_TTL: Final = "Play it with a longer --lease-ttl."
ASKS_PER_TTL: Final = 10
EARLY_SHARE: Final = 0.8
"""Of a lock's time to live. After that, a lock that is granted again would prove nothing."""
SWEEP_SHARE: Final = 0.1
"""How much of it a server gets at least to notice a jump."""
IDLE_S: Final = 5.0
"""The longest wait before a retry."""


@scenario("TTL duration", needs=["clock", "leases"])
async def leader_clock_jumps_during_lock(stage: Stage) -> Witness:
    """A leader's wall clock jumps beyond the end of a lock's time to live."""
    leader = await stage.commit()
    before = stage[leader]
    grant = await _take_new_lock(stage, leader)
    await _jump_beyond_ttl(stage, leader)
    await _contend(stage, leader, grant)

    stage.require(stage[leader].term == before.term, f"{leader} lost its leadership while the lock was held")
    text = f"the clock of the leader {leader} jumped forward while a lock had time left, and it still refused that lock"
    return Witness(leader, text, [before, stage[leader]])


@scenario("TTL duration", needs=["clock", "leases"])
async def follower_clock_jumps_during_lock(stage: Stage) -> Witness:
    """A follower's wall clock does. It may ask the leader to end the lock, or take over and find it expired."""
    leader = await stage.commit()
    follower = stage.others(leader)[0]
    before = stage[follower]
    grant = await _take_new_lock(stage, leader)
    await stage.refresh(leader)
    granted = stage[leader].reached
    await stage.see(follower, lambda poll: poll.reached >= granted, f"{follower} did not learn of the grant")
    await _jump_beyond_ttl(stage, follower)
    if stage.has("transfer"):  # an election would take longer than the lock lasts
        with stage.transferring(leader, follower):
            await stage.within(stage.lock_ttl_s / 3, lambda: stage[follower].is_leader)
    leader = await stage.elect()
    await _contend(stage, leader, grant)

    text = f"the clock of the follower {follower} jumped forward while a lock had time left"
    text += f", and {leader} then refused that lock as the leader"
    return Witness(follower, text, [before, stage[follower]])


@scenario("State machine determinism", needs=["leases"])
async def lock_expires_without_follower(stage: Stage) -> Witness:
    """A follower applies two grants of a lock in a row, leads, and gets a release with the first token.

    If it lets locks expire by its own clock, it has refused the second grant, and accepts that release."""
    leader = await stage.commit()
    follower = stage.others(leader)[0]
    await stage.connect(stage.others(follower))
    first_grant = await _take_new_lock(stage, leader)
    await _acquire_after_expiry(stage, leader, first_grant.key)
    await stage.refresh(follower)
    behind = stage[follower]
    if await stage.has_compacted(leader, behind.end + 1):
        raise LostRace(f"{follower} would have got a snapshot instead of the two grants")

    await stage.lead(follower, after=leader)
    release = stage.release(follower, first_grant)
    await stage.responses(follower, [release])
    if release.error not in ("not-held", "acquired-in-another-session"):
        raise NotReached(f"{follower} did not refuse the release")
    caught_up = next((poll for poll in stage.after(behind) if poll.reached > behind.reached), stage[follower])
    if stage.now() - caught_up.polled > EARLY_SHARE * stage.lock_ttl_s * 1e9:
        reason = f"{follower} led only when the first grant might have expired on it too"
        raise LostRace(reason, is_final=True, may_be_chance=True, advice=LONGER_TTL)
    text = f"{follower} was cut off while a lock expired and was granted again"
    text += ", and then caught up, led, and refused a release with the first token"
    return Witness(follower, text, [behind, stage[follower]])


@scenario("Exactly-once retries", needs=["sessions", "reads"])
async def retry_after_timeout(stage: Stage) -> Witness:
    """A client repeats a request after as long as it would wait for a response, and its session was idle meanwhile."""
    leader = await stage.commit()
    before = stage[leader]
    first = stage.add_once(leader)
    if not await stage.responses(leader, [first]):
        raise NotReached(f"{leader} did not acknowledge the request")
    idle_s = min(stage.request_timeout_s, IDLE_S)
    await stage.sleep(idle_s)
    leader = await stage.commit()  # a server may look for idle sessions only when it applies an entry
    retry = stage.add_once(leader, repeating=first)
    await stage.responses(leader, [retry])
    read = stage.read(leader, first.key)
    await stage.responses(leader, [read])

    stage.require(retry.done() and read.is_ok, f"{leader} did not respond to the retry and to a read")
    text = f"{leader} got a request again after its session had been idle for {idle_s:g} s, and it took effect once"
    return Witness(leader, text, [before, stage[leader]])


async def _acquire(stage: Stage, leader: str, lock: str | None = None) -> Request:
    request = stage.acquire(leader, lock)
    await stage.wait(request.done, f"{leader} did not respond to a request for a lock", stage.recovery_s)
    return request


async def _take_new_lock(stage: Stage, leader: str) -> Request:
    grant = await _acquire(stage, leader)
    if not grant.is_ok:
        raise NotReached(f"{leader} did not grant a lock that was free")
    stage.say(f"{leader} grants {grant.key} for {stage.lock_ttl_s:g} s")
    return grant


async def _jump_beyond_ttl(stage: Stage, node: str) -> None:
    await stage.jump_clock([node], max(JUMP_S, 2 * stage.lock_ttl_s))
    await stage.sleep(SWEEP_SHARE * stage.lock_ttl_s)


async def _contend(stage: Stage, leader: str, grant: Request) -> None:
    """Keeps asking for a lock while it has time left, and requires a refusal."""
    deadline = grant.sent + EARLY_SHARE * stage.lock_ttl_s * 1e9
    contenders = []
    while stage.now() < deadline:
        contenders.append(stage.acquire(leader, grant.key))
        await stage.sleep(stage.lock_ttl_s / ASKS_PER_TTL)
    await stage.finish(contenders, stage.recovery_s)
    if not any(request.error == "held" for request in contenders):
        raise LostRace(f"{leader} refused no request in the time that the lock had left", advice=LONGER_TTL)
    stage.say(f"{leader} refuses {grant.key}, which is still held")


async def _acquire_after_expiry(stage: Stage, leader: str, lock: str) -> None:
    """Refusals may be entries of the log, so there are only a few."""
    await stage.sleep(stage.lock_ttl_s)
    deadline = stage.now() + stage.step_s * 1e9
    while stage.now() < deadline:
        request = await _acquire(stage, leader, lock)
        if request.is_ok:
            stage.say(f"{leader} grants {lock} again")
            return
        await stage.sleep(stage.lock_ttl_s / 4)
    raise NotReached(f"{leader} did not grant {lock} again")
