"""What must follow every scenario: each node catches up, and the affected one leads and serves.

A steady load would repair a stuck log with its next snapshot, so there are only two more writes. The second lets a
follower learn that the first is committed. Some state is used only by a leader, so the affected node is made one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.promises import FAILOVER
from raftstorm.checkers.raft.polled_invariants import CATCH_UP, MAJORITY, RECOVERS, SERVES
from raftstorm.checkers.raft.records import LAG_NS
from raftstorm.checkers.raft.scenario_log import Stall
from raftstorm.harness.nemesis.catch_up import MAX_LIMITS, Lag, wait_caught_up
from raftstorm.harness.scenarios.observer import WAIT_INTERVAL_S, NotReached
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.stage import CONCURRENT_REQUESTS, RETRY_S, WAKE_UP_S, Nodes, Stage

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
    world, limit_s = stage.observer.world, stage.recovery_s
    wait = partial(wait_caught_up, world, lagging, pause, limit_s, write_after_s=0)
    first = max(stage[leader].snapshot_index or 0, min(stage[node].reached for node in stage.members))
    behind = await wait(write=write, first_advance_s=_backing_up_s(stage, goal - first))
    since_ns = behind.still_since_ns if behind else 0
    while behind and behind.is_stalled and not stage.is_overdue(since_ns, limit_s):
        stuck = behind.lags
        behind = await wait(write=write)
        since_ns = behind.still_since_ns if behind and behind.lags != stuck else since_ns
    if behind:
        text = f"entry {goal} was committed after the last fault, but {behind}"
        if not behind.is_stalled:
            raise NotReached(f"{text}, and advanced too slowly to wait for")
        text += f", and did not advance for {max(limit_s, (stage.now() - since_ns) // 10**9):g} s"
        raise Stalled(Stall(CATCH_UP, behind.lags[0].node, since_ns, stage.now(), text))
    stage.progress.add(RECOVERS)
    if followers := awaited_followers(stage, leader):
        stage.progress.add(CATCH_UP)
        who = "the nodes" if len(followers) == len(stage.members) - 1 else join_and([leader, *followers])
        stage.say(f"{who} have caught up with entry {goal}")


def awaited_followers(stage: Stage, leader: str) -> list[str]:
    return [node for node in stage.members if node != leader and node not in stage.unawaited]


def _backing_up_s(stage: Stage, entries: int) -> float:
    """A leader may back up by one entry with each heartbeat, and meanwhile its follower shows no progress."""
    return min(entries * stage.election_s / HEARTBEATS_PER_ELECTION, MAX_LIMITS * stage.recovery_s)


async def require_majority(stage: Stage, since_ns: int) -> None:
    """Follows each wait that has timed out. If a majority is connected, it must serve before any fault is healed.

    Requests have failed since `since_ns`."""
    majority = stage.connected_majority()
    is_everyone = len(majority) == len(stage.nodes)
    if not (majority and stage.promises(RECOVERS if is_everyone else MAJORITY)):
        return
    key = stage.requests.new_key()
    if is_everyone:
        await commit_in_time(stage, key, since_ns=since_ns)
    else:
        await commit_among(stage, key, majority, since_ns=since_ns)


async def commit_among(stage: Stage, key: str, majority: Nodes, *, since_ns: int = 0) -> str:
    """A node may become a voter only a while after it has joined, so one that never campaigned gets more time."""
    try:
        return await commit_in_time(stage, key, MAJORITY, majority, since_ns=since_ns)
    except Stalled as stalled:
        if stage.attempt or all(node in stage.voters for node in majority):
            raise
        raise NotReached(f"{stalled}, but some of these nodes may not have been voters yet") from None


async def commit_in_time(stage: Stage, key: str, rule: str = RECOVERS, among: Nodes = (), *, since_ns: int = 0) -> str:
    """Requires a write within the limit, if requests have failed since `since_ns`, or else from now on.

    The limit begins once TCP has resent what a cut has dropped, and a leader can have filled its followers' logs."""
    since_ns, nodes, wake_ups = since_ns or stage.now(), among or stage.members, list[Request]()
    limit_s, away = _limit_for(stage, among)
    positions = sorted(stage[node].reached for node in nodes)
    missing = max(stage[node].end for node in nodes) - positions[-min(stage.quorum, len(nodes))]
    counted_ns = max(since_ns, stage.links.usable_ns) + round(_backing_up_s(stage, missing) * 1e9)
    while True:
        leader = await stage.within(WAKE_UP_S, lambda: stage.observer.leader(nodes))
        claimants = [stage[node] for node in nodes if stage[node].role == "leader"]
        if leader is None and claimants and any(each.is_ok for each in wake_ups):
            return max(claimants, key=lambda poll: poll.term).node  # the node in a later term reaches nobody
        if leader is None:
            wake_ups += stage.wake_up(nodes, key)
        elif await stage.write_through(leader, [key]):
            await stage.tell_commit(leader, 1)
            return leader
        else:
            await stage.sleep(RETRY_S)
        if stage.is_overdue(counted_ns, limit_s):
            break
    if any(each.is_ok for each in wake_ups):
        raise NotReached("a write was acknowledged, but no node was seen to lead")
    node = stage.observer.leader(among or stage.nodes) or (among or stage.nodes)[0]
    raise Stalled(Stall(rule, node, counted_ns, stage.now(), _describe_outage(stage, among, since_ns), away))


def _limit_for(stage: Stage, among: Nodes) -> tuple[float, str]:
    """Returns the limit that the system states for these nodes, and the node that is away if it is that of failover."""
    away = [node for node in stage.nodes if node not in among]
    if stage.failover_s and len(away) == 1 and stage.promises(f"{FAILOVER}@{away[0]}"):
        return stage.failover_s, away[0]
    return max(stage.recovery_s, stage.failover_s or 0) if among else stage.recovery_s, ""


def _describe_outage(stage: Stage, among: Nodes, since_ns: int) -> str:
    leader = stage.observer.leader(among or stage.nodes)
    when = f"while {join_and(sorted(among))} were connected to each other" if among else "without a fault"
    who = leader or ("none of them" if among else "no node")
    text = f"no write was acknowledged for {(stage.now() - since_ns) // 10**9} s {when}, and {who} then led"
    if (failed := stage.requests.last_failed.get(leader or "")) and (failed.invocation.time or 0) >= since_ns:
        text += f" (its last error: {_error_of(failed)})"
    return text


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
        waited_s = (stage.now() - began_ns) / 1e9
        if stage.is_overdue(began_ns, stage.recovery_s):
            text = (
                f"{leader} led term {term} and was connected to a majority, but for {stage.recovery_s:g} s each "
                f"{failed[0].invocation.f} of {keys[0]} failed ({_error_of(failed[0])})"
            )
            stage.say(f"keep sending a {failed[0].invocation.f} to {leader}, which leads term {term}")
            raise Stalled(Stall(rule, leader, began_ns, stage.now(), text))
        await stage.sleep(RETRY_S + waited_s / 20)
    stage.progress.add(rule)
