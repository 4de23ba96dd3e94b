"""What must follow every scenario: each node catches up, and the affected one leads and serves.

A steady load would repair a stuck log with its next snapshot, so there are only two more writes. The second lets a
follower learn that the first is committed. Some state is used only by a leader, so the affected node is made one.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from raftstorm.checkers.scenario_log import Stall
from raftstorm.checkers.traces.polled_invariants import CATCH_UP, RECOVERS, SERVES
from raftstorm.harness.scenarios.observer import NotReached
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.stage import CONCURRENT_REQUESTS, RETRY_S, Stage


class Stalled(Exception):
    def __init__(self, stall: Stall) -> None:
        super().__init__(stall.text)
        self.stall = stall


async def settle(stage: Stage) -> None:
    """Heals all faults, and waits until the nodes have caught up."""
    await stage.heal()
    await stage.wait_for_tcp()
    key = stage.requests.new_key()
    goal = stage[leader := await _commit_in_time(stage, key)].reached
    began_ns = stage.now()

    def behind() -> list[str]:
        return [node for node in stage.nodes if stage[node].reached < goal and node not in stage.unawaited]

    def is_over(term: int) -> bool:
        return not behind() or any(stage[node].term > term for node in stage.nodes)

    # A new leader may not know what is committed until it gets a write of its own.
    while behind() and (left_s := stage.recovery_s - (stage.now() - began_ns) / 1e9) > 0:
        term = stage[leader].term
        leader = await _commit_in_time(stage, key)
        await stage.within(left_s, partial(is_over, term))
    if behind():
        node = behind()[0]
        text = f"entry {goal} was committed after the last fault, but {stage.recovery_s:g} s later {node} had"
        raise Stalled(Stall(CATCH_UP, node, began_ns, stage.now(), f"{text} reported only entry {stage[node].reached}"))
    stage.progress.update((RECOVERS, CATCH_UP))
    stage.say(f"the nodes have caught up with entry {goal}")


async def _commit_in_time(stage: Stage, key: str) -> str:
    began_ns = stage.now()
    while stage.now() < began_ns + stage.recovery_s * 1e9:
        with suppress(NotReached):
            return await stage.commit(key=key)
    leader = stage.observer.leader(stage.nodes)
    text = f"no write was acknowledged for {stage.recovery_s:g} s without a fault, and {leader or 'no node'} then led"
    raise Stalled(Stall(RECOVERS, leader or stage.nodes[0], began_ns, stage.now(), text))


async def serve(stage: Stage, leader: str, rule: str = SERVES) -> None:
    """Requires a write of a leader that reaches a majority."""
    await _succeed(stage, leader, rule, stage.requests.write, [stage.requests.new_key()])
    stage.say(f"{leader} commits a write in term {stage[leader].term}")


async def read_back(stage: Stage, leader: str) -> None:
    await _succeed(stage, leader, SERVES, stage.requests.read, stage.requests.keys)
    stage.say(f"{leader} reads all that was written")


async def _succeed(stage: Stage, leader: str, rule: str, send: Callable[[str, str], Request], keys: list[str]) -> None:
    """Sends only a few requests at a time, since a slow server would let all of a hundred time out."""
    began_ns, term = stage.now(), stage[leader].term
    while keys:
        await stage.responses(leader, requests := [send(leader, key) for key in keys[:CONCURRENT_REQUESTS]])
        failed = [each for each in requests if not each.is_ok]
        keys = [*(str(each.invocation.key) for each in failed), *keys[CONCURRENT_REQUESTS:]]
        if len(failed) < len(requests):
            began_ns = stage.now()
            continue
        await stage.observer.refresh(leader)
        if (stage[leader].role, stage[leader].term) != ("leader", term):
            raise NotReached(f"{leader} lost its leadership before it had served")
        if (waited_s := (stage.now() - began_ns) / 1e9) > stage.recovery_s:
            error = (failed[0].completion and failed[0].completion.error) or "no response"
            text = (
                f"{leader} led term {term} and was connected to a majority, but for {stage.recovery_s:g} s each "
                f"{failed[0].invocation.f} of {keys[0]} failed ({' '.join(error.split())})"
            )
            stage.say(f"keep sending a {failed[0].invocation.f} to {leader}, which leads term {term}")
            raise Stalled(Stall(rule, leader, began_ns, stage.now(), text))
        await stage.sleep(RETRY_S + waited_s / 20)
    stage.progress.add(rule)
