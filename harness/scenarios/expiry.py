"""State that expires: locks with a time to live, and the sessions that recognise a retry (dissertation, 6.3).

Whatever a node decides by its own clock, the others decide at another place in the log. And a time to live that is
measured on the wall clock ends early when that jumps. The checkers of the workloads `leases` and `sessions` decide.
"""

from __future__ import annotations

from typing import Final

from raftstorm.checkers.events import OTHER_SESSION
from raftstorm.harness.scenarios.clocks import JUMP_S, begin_jump
from raftstorm.harness.scenarios.faults import CLOCK
from raftstorm.harness.scenarios.observer import LostRace, NotReached
from raftstorm.harness.scenarios.requests import LEASES, SESSIONS, Request
from raftstorm.harness.scenarios.scenario import Witness, situation
from raftstorm.harness.scenarios.stage import READS, Stage

TTL_LASTS: Final = "times-to-live-last"
LONGER_TTL: Final = "a longer --lease-ttl may avoid"
ASKS_PER_TTL: Final = 10
EARLY_SHARE: Final = 0.8
"""Of a lock's time to live. After that, a lock that is granted again would prove nothing."""
SWEEP_SHARE: Final = 0.1
"""How much of it a server gets at least to notice a jump."""
IDLE_S: Final = 5.0
"""The longest wait before a retry."""


async def _acquire(stage: Stage, node: str, lock: str) -> Request:
    request = stage.requests.acquire(node, lock)
    await stage.wait(request.done, f"{node} did not respond to a request for {lock}", stage.recovery_s)
    return request


async def _take_new_lock(stage: Stage, leader: str) -> Request:
    grant = await _acquire(stage, leader, stage.requests.new_expiring_key(LEASES))
    if not grant.is_ok:
        raise NotReached(f"{leader} did not grant a lock that was free")
    stage.say(f"{leader} grants {grant.key} for {stage.requests.lock_ttl_s:g} s")
    return grant


async def _jump_forward(stage: Stage, node: str) -> None:
    jump = begin_jump(stage, [node], JUMP_S)
    await stage.faults.confirm(jump)
    await stage.sleep(SWEEP_SHARE * stage.requests.lock_ttl_s)


async def _contend(stage: Stage, leader: str, grant: Request) -> list[Request]:
    """Keeps asking for a lock while it has time left. Returns the refusals."""
    ttl_s = stage.requests.lock_ttl_s
    deadline_ns = (grant.invocation.time or 0) + EARLY_SHARE * ttl_s * 1e9
    contenders: list[Request] = []
    while stage.now() < deadline_ns:
        contenders.append(stage.requests.acquire(leader, grant.key))
        await stage.sleep(ttl_s / ASKS_PER_TTL)
    await stage.within(stage.recovery_s, lambda: all(each.done() for each in contenders))

    refusals = [each for each in contenders if each.completion and each.completion.error == "held"]
    if not refusals:
        raise LostRace(f"{leader} refused no request in the time that the lock had left, which {LONGER_TTL}")
    stage.say(f"{leader} refuses {grant.key}, which is still held")
    return refusals


@situation(TTL_LASTS, needs=(CLOCK, LEASES))
async def leader_clock_jumps_during_lock(stage: Stage) -> Witness:
    """A leader's wall clock jumps beyond the end of a lock's time to live."""
    leader = await stage.commit()
    before = stage[leader]
    grant = await _take_new_lock(stage, leader)
    await _jump_forward(stage, leader)
    refusals = await _contend(stage, leader, grant)
    if stage[leader].term != before.term:
        raise NotReached(f"{leader} lost its leadership while the lock was held")
    text = f"the clock of the leader {leader} jumped forward while a lock had time left, and it still refused that lock"
    return Witness(leader, text, [before, stage[leader]], [grant, *refusals])


@situation(TTL_LASTS, needs=(CLOCK, LEASES))
async def follower_clock_jumps_during_lock(stage: Stage) -> Witness:
    """A follower's does. It may ask the leader to end the lock, or take over and find it expired."""
    leader = await stage.commit()
    follower = stage.others(leader)[0]
    before = stage[follower]
    grant = await _take_new_lock(stage, leader)
    await stage.observer.refresh(leader)
    granted = stage[leader].reached
    await stage.see([follower], lambda poll: poll.reached >= granted, f"{follower} did not learn of the grant")
    await _jump_forward(stage, follower)
    if stage.transfer is not None:  # an election would take longer than the lock lasts
        with stage.transferring(leader, follower):
            await stage.within(stage.requests.lock_ttl_s / 3, lambda: stage[follower].role == "leader")
    leader = await stage.elect()
    refusals = await _contend(stage, leader, grant)
    text = f"the clock of the follower {follower} jumped forward while a lock had time left"
    text += f", and {leader} then refused that lock as the leader"
    return Witness(follower, text, [before, stage[follower]], [grant, *refusals])


async def _acquire_after_expiry(stage: Stage, leader: str, lock: str) -> Request:
    """Refusals may be entries of the log, so there are only a few."""
    ttl_s = stage.requests.lock_ttl_s
    await stage.sleep(ttl_s)
    deadline_ns = stage.now() + stage.observer.limit_s * 1e9
    while stage.now() < deadline_ns:
        request = await _acquire(stage, leader, lock)
        if request.is_ok:
            stage.say(f"{leader} grants {lock} again")
            return request
        await stage.sleep(ttl_s / 4)
    raise NotReached(f"{leader} did not grant {lock} again")


@situation("the-log-decides", needs=(LEASES,))
async def lock_expires_without_follower(stage: Stage) -> Witness:
    """A follower applies two grants of a lock in a row, leads, and gets a release with the first token.

    If it lets locks expire by its own clock, it has refused the second grant, and accepts that release."""
    leader = await stage.commit()
    follower = stage.others(leader)[0]
    await stage.connect(stage.others(follower))
    first = await _take_new_lock(stage, leader)
    second = await _acquire_after_expiry(stage, leader, first.key)
    await stage.observer.refresh(follower)
    behind = stage[follower]
    if await stage.has_compacted(leader, behind.end + 1):
        raise LostRace(f"{follower} would have got a snapshot instead of the two grants")

    await stage.succeed(leader, follower)
    release = stage.requests.release(follower, first)
    stage.say(f"send {follower} a release of {first.key} with the first token")
    await stage.responses(follower, [release])
    if not release.completion or release.completion.error not in ("not-held", OTHER_SESSION):
        raise NotReached(f"{follower} did not refuse the release")
    polls = stage.since(behind.polled, follower)
    caught_up = next((poll for poll in polls if poll.reached > behind.reached), polls[-1])
    if stage.now() - caught_up.polled > EARLY_SHARE * stage.requests.lock_ttl_s * 1e9:
        raise LostRace(f"{follower} led only when the first grant might have expired on it too, which {LONGER_TTL}")
    text = f"{follower} was cut off while a lock expired and was granted again"
    text += ", and then caught up, led, and refused a release with the first token"
    return Witness(follower, text, [behind, stage[follower]], [first, second, release])


@situation("retries-take-effect-once", needs=(SESSIONS, READS))
async def retry_after_timeout(stage: Stage) -> Witness:
    """A client repeats a request after as long as it would wait for a response, and its session was idle meanwhile."""
    leader = await stage.commit()
    before = stage[leader]
    key = stage.requests.new_expiring_key(SESSIONS)
    first = stage.requests.add_once(leader, key, 1)
    if not await stage.responses(leader, [first]):
        raise NotReached(f"{leader} did not acknowledge the request")
    stage.say(f"{leader} acknowledges a request for {key}")

    idle_s = min(stage.requests.timeout_s, IDLE_S)
    await stage.sleep(idle_s)
    leader = await stage.commit()  # a server may look for idle sessions only when it applies an entry
    retry = stage.requests.add_once(leader, key, 1)
    stage.say(f"send {leader} the same request again")
    await stage.responses(leader, [retry])
    read = stage.requests.read(leader, key)
    if not await stage.responses(leader, [read]) or not retry.done():
        raise NotReached(f"{leader} did not respond to the retry and to a read")
    text = f"{leader} got a request again after its session had been idle for {idle_s:g} s, and it took effect once"
    return Witness(leader, text, [before, stage[leader]], [first, retry, read])
