"""What must follow every scenario: each node catches up, and the affected one leads and serves.

A steady load would repair a stuck log with its next snapshot, so there are only two more writes. The second lets a
follower learn that the first is committed. Some state is used only by a leader, so the affected node is made one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.scenario_log import Stall
from raftstorm.checkers.traces.polled_invariants import CATCH_UP, RECOVERS, SERVES
from raftstorm.checkers.traces.records import LAG_NS
from raftstorm.harness.nemesis.catch_up import MAX_LIMITS, Lag, wait_caught_up
from raftstorm.harness.scenarios.observer import WAIT_INTERVAL_S, NotReached
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.stage import CONCURRENT_REQUESTS, RETRY_S, Nodes, Stage

WAKE_UP_S: Final = 2.0
HEARTBEATS_PER_ELECTION: Final = 3


class Stalled(Exception):
    def __init__(self, stall: Stall) -> None:
        super().__init__(stall.text)
        self.stall = stall


async def settle(stage: Stage) -> None:
    """Heals all faults, and waits until the nodes have caught up."""
    await stage.heal()
    await stage.wait_for_tcp()
    key, earlier = stage.requests.new_key(), max(stage[node].reached for node in stage.members)
    leader = await commit_in_time(stage, key)
    await stage.within(LAG_NS / 1e9, lambda: stage[leader].reached > earlier)  # a late status lacks that write
    goal = stage[leader].reached

    def lagging() -> list[Lag]:
        polls, term = [stage[node] for node in stage.members], max(stage[node].term for node in stage.members)
        short = (each for each in polls if each.reached < goal and each.node not in stage.unawaited)
        return [Lag(each.node, f"{each.node} was at entry {each.reached}", each.reached, goal, term) for each in short]

    pause, write = partial(stage.sleep, WAIT_INTERVAL_S), partial(commit_in_time, stage, key)
    # A leader may back up by one entry with each heartbeat, and meanwhile its follower shows no progress.
    first = max(stage[leader].snapshot_index or 0, min(stage[node].reached for node in stage.members))
    world, limit_s = stage.observer.world, stage.recovery_s
    backing_up_s = min((goal - first) * stage.election_s / HEARTBEATS_PER_ELECTION, MAX_LIMITS * limit_s)
    if behind := await wait_caught_up(
        world, lagging, pause, limit_s, write=write, write_after_s=0, first_advance_s=backing_up_s
    ):
        text = f"entry {goal} was committed after the last fault, but {behind}"
        if not behind.is_stalled:
            raise NotReached(f"{text}, and advanced too slowly to wait for")
        text += f", and did not advance for {max(limit_s, (stage.now() - behind.still_since_ns) // 10**9):g} s"
        raise Stalled(Stall(CATCH_UP, behind.lags[0].node, behind.still_since_ns, stage.now(), text))
    stage.progress.update((RECOVERS, CATCH_UP))
    stage.say(f"the nodes have caught up with entry {goal}")


async def commit_in_time(stage: Stage, key: str, rule: str = RECOVERS, among: Nodes = ()) -> str:
    began_ns = stage.now()
    while stage.now() < began_ns + stage.recovery_s * 1e9:
        with suppress(NotReached):
            if await stage.within(WAKE_UP_S, lambda: stage.observer.leader(among or stage.nodes)):
                return await stage.commit(*among, key=key)
            wake_up(stage, among or stage.members, key)
    leader = stage.observer.leader(among or stage.nodes)
    when = f"while {join_and(among)} were connected to each other" if among else "without a fault"
    who = leader or ("none of them" if among else "no node")
    text = f"no write was acknowledged for {stage.recovery_s:g} s {when}, and {who} then led"
    if (failed := stage.requests.last_failed.get(leader or "")) and (failed.invocation.time or 0) >= began_ns:
        text += f" (its last error: {_error_of(failed)})"
    raise Stalled(Stall(rule, leader or (among or stage.nodes)[0], began_ns, stage.now(), text))


def wake_up(stage: Stage, nodes: Nodes, key: str) -> None:
    """Some systems stop their timers while they are idle, and elect a leader only once a request arrives."""
    waiting = {each.invocation.node for each in stage.requests.pending if each.key == key}
    for node in (each for each in nodes if each not in waiting):
        stage.requests.write(node, key)


@contextmanager
def writing(stage: Stage, *, together: bool = True, interval_s: float = WAIT_INTERVAL_S) -> Iterator[list[Request]]:
    """Meanwhile, each node that leads gets one write at a time. Yields the writes, which share a key if `together`."""

    async def write() -> None:
        key, latest = stage.requests.new_key(), dict[tuple[str, int], Request]()
        while True:
            for poll in (stage[node] for node in stage.nodes if node not in stage.observer.stopped):
                last = latest.get((poll.node, poll.term))
                if poll.role == "leader" and (last is None or last.done()):
                    writes.append(stage.requests.write(poll.node, key if together else stage.requests.new_key()))
                    latest[poll.node, poll.term] = writes[-1]
            await stage.observer.world.sleep(interval_s)

    writes: list[Request] = []
    task = stage.observer.world.spawn(write(), name="writes")
    try:
        yield writes
    finally:
        task.cancel()


def _error_of(request: Request) -> str:
    return " ".join(((request.completion and request.completion.error) or "no response").split())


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
        keys = [*(each.key for each in failed), *keys[CONCURRENT_REQUESTS:]]
        if len(failed) < len(requests):
            began_ns = stage.now()
            continue
        await stage.observer.refresh(leader)
        if (stage[leader].role, stage[leader].term) != ("leader", term):
            raise NotReached(f"{leader} lost its leadership before it had served")
        if (waited_s := (stage.now() - began_ns) / 1e9) > stage.recovery_s:
            text = (
                f"{leader} led term {term} and was connected to a majority, but for {stage.recovery_s:g} s each "
                f"{failed[0].invocation.f} of {keys[0]} failed ({_error_of(failed[0])})"
            )
            stage.say(f"keep sending a {failed[0].invocation.f} to {leader}, which leads term {term}")
            raise Stalled(Stall(rule, leader, began_ns, stage.now(), text))
        await stage.sleep(RETRY_S + waited_s / 20)
    stage.progress.add(rule)
