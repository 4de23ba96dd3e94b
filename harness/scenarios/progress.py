"""The progress that a cluster must make: a connected majority serves, and without faults each node catches up.

A steady load would repair a stuck log with its next snapshot, so `settle` makes only two more writes. The second lets a
follower learn that the first is committed.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.promises import FAILOVER
from raftstorm.checkers.raft.polled_invariants import CATCH_UP, MAJORITY, RECOVERS, SERVES
from raftstorm.checkers.raft.records import LAG_NS
from raftstorm.checkers.raft.scenario_log import Stall
from raftstorm.harness.nemesis.catch_up import MAX_LIMITS, Lag, wait_caught_up
from raftstorm.harness.scenarios.cluster import CONCURRENT_REQUESTS, RETRY_S, WAKE_UP_S, Cluster, Nodes
from raftstorm.harness.scenarios.not_reached import NotReached
from raftstorm.harness.scenarios.observer import WAIT_INTERVAL_S
from raftstorm.harness.scenarios.requests import Request

HEARTBEATS_PER_ELECTION: Final = 3
MAX_FAILED_ELECTIONS: Final = 20
"""Without pre-vote, a candidate that cannot win may stay ahead of one that can for any time. Its terms do not count."""


class Stalled(Exception):
    def __init__(self, stall: Stall, *, has_outlasted_restart: bool = False) -> None:
        super().__init__(stall.text)
        self.stall = stall
        self.has_outlasted_restart = has_outlasted_restart


async def settle(cluster: Cluster) -> None:
    """Heals all faults, and waits until the nodes have caught up."""
    try:
        await _settle(cluster)
    except Stalled as stalled:
        if not await cluster.restart_past(stalled.stall):
            raise
        try:
            await _settle(cluster)
        except Stalled as again:
            raise Stalled(again.stall, has_outlasted_restart=True) from None


async def _settle(cluster: Cluster) -> None:
    await cluster.end_faults()
    latest = cluster.latest
    key = cluster.requests.new_key()
    earlier = max(latest[node].reached for node in cluster.observer.members)
    leader = await commit_in_time(cluster, key)
    await cluster.observer.within(LAG_NS / 1e9, lambda: latest[leader].reached > earlier)  # a status may be late
    goal = latest[leader].reached
    await _catch_up(cluster, leader, goal, key)

    cluster.progress.add(RECOVERS)
    members = cluster.observer.members
    followers = [node for node in members if node != leader and node not in cluster.unawaited]
    if followers:
        cluster.progress.add(CATCH_UP)
        who = "the nodes" if len(followers) == len(members) - 1 else join_and([leader, *followers])
        cluster.say(f"{who} have caught up with entry {goal}")


async def _catch_up(cluster: Cluster, leader: str, goal: int, key: str) -> None:
    def lagging() -> list[Lag]:
        polls = [cluster.latest[node] for node in cluster.observer.members]
        term = max(poll.term for poll in polls)
        short = [poll for poll in polls if poll.reached < goal and poll.node not in cluster.unawaited]
        return [Lag(poll.node, f"{poll.node} was at entry {poll.reached}", poll.reached, goal, term) for poll in short]

    limit_s = cluster.recovery_s
    pause = partial(cluster.observer.sleep, WAIT_INTERVAL_S)
    write = partial(commit_in_time, cluster, key)
    wait = partial(wait_caught_up, cluster.world, lagging, pause, limit_s, write=write, write_after_s=0)
    lowest = min(cluster.latest[node].reached for node in cluster.observer.members)
    missing = goal - max(cluster.latest[leader].snapshot_index or 0, lowest)
    behind = await wait(first_advance_s=_backing_up_s(cluster, missing))
    since_ns = behind.still_since_ns if behind else 0
    while behind and behind.is_stalled and not cluster.is_overdue(since_ns, limit_s):
        stuck = behind.lags
        behind = await wait()
        if behind and behind.lags != stuck:
            since_ns = behind.still_since_ns
    if not behind:
        return

    text = f"entry {goal} was committed after the last fault, but {behind}"
    if not behind.is_stalled:
        advice = "Raise recovery_timeout_s, or let a leader send more entries at once."
        raise NotReached(f"{text}, and advanced too slowly to wait for", advice=advice)
    now_ns = cluster.world.now()
    text += f", and did not advance for {max(limit_s, (now_ns - since_ns) // 10**9):g} s"
    raise Stalled(Stall(CATCH_UP, behind.lags[0].node, since_ns, now_ns, text))


def _backing_up_s(cluster: Cluster, entries: int) -> float:
    """A leader may back up by one entry with each heartbeat, and meanwhile its follower shows no progress."""
    return min(entries * cluster.election_s / HEARTBEATS_PER_ELECTION, MAX_LIMITS * cluster.recovery_s)


async def require_majority(cluster: Cluster, since_ns: int) -> None:
    """Follows each wait that has timed out. If a majority is connected, it must serve before any fault is healed.

    Requests have failed since `since_ns`."""
    majority = cluster.connected_majority()
    is_everyone = len(majority) == len(cluster.nodes)
    if not (majority and cluster.promises(RECOVERS if is_everyone else MAJORITY)):
        return
    key = cluster.requests.new_key()
    if is_everyone:
        await commit_in_time(cluster, key, since_ns=since_ns)
    else:
        await commit_among(cluster, key, majority, since_ns=since_ns)


async def commit_among(cluster: Cluster, key: str, majority: Nodes, *, rule: str = MAJORITY, since_ns: int = 0) -> str:
    """A node may become a voter only a while after it has joined, so one that never campaigned gets more time."""
    try:
        return await commit_in_time(cluster, key, rule, majority, since_ns=since_ns)
    except Stalled as stalled:
        if cluster.attempt.number or all(node in cluster.voters for node in majority):
            raise
        raise NotReached(f"{stalled}, but some of these nodes may not have been voters yet") from None


async def commit_in_time(
    cluster: Cluster, key: str, rule: str = RECOVERS, among: Nodes = (), *, since_ns: int = 0
) -> str:
    """Requires a write within the limit, if requests have failed since `since_ns`, or else from now on."""
    observer, latest = cluster.observer, cluster.latest
    since_ns = since_ns or cluster.world.now()
    nodes = among or observer.members
    limit_s, away = _limit_for(cluster, among)
    counted_ns = _start_of_limit_ns(cluster, nodes, since_ns)
    wake_ups: list[Request] = []
    while True:
        leader = await observer.within(WAKE_UP_S, lambda: observer.leader(nodes))
        claimants = [latest[node] for node in nodes if latest[node].is_leader]
        if leader is None and claimants and any(write.is_ok for write in wake_ups):
            return max(claimants, key=lambda poll: poll.term).node  # the node in a later term reaches nobody
        if leader is None:
            wake_ups += cluster.write_to_each(nodes, key)
        elif await cluster.write_through(leader, [key]):
            await cluster.say_committed(leader, 1)
            return leader
        else:
            await observer.sleep(RETRY_S)
        if cluster.is_overdue(counted_ns, limit_s):
            break
    if any(write.is_ok for write in wake_ups):
        advice = 'Check that status() reports the role "leader".'
        raise NotReached("a write was acknowledged, but no node was seen to lead", advice=advice)
    node = observer.leader(among or cluster.nodes) or (among or cluster.nodes)[0]
    text = _describe_outage(cluster, among, since_ns)
    raise Stalled(Stall(rule, node, counted_ns, cluster.world.now(), text, away))


def _start_of_limit_ns(cluster: Cluster, nodes: Nodes, since_ns: int) -> int:
    """A limit begins once TCP has resent what a cut has dropped, and a leader can have filled its followers' logs."""
    positions = sorted(cluster.latest[node].reached for node in nodes)
    missing = max(cluster.latest[node].end for node in nodes) - positions[-min(cluster.quorum, len(nodes))]
    return max(since_ns, cluster.links.usable_ns) + round(_backing_up_s(cluster, missing) * 1e9)


def _limit_for(cluster: Cluster, among: Nodes) -> tuple[float, str]:
    """Returns the limit that the system states for these nodes, and the node that is away if it is that of failover."""
    if not among:
        return cluster.recovery_s, ""
    away = [node for node in cluster.nodes if node not in among]
    if cluster.failover_s and len(away) == 1 and cluster.promises(f"{FAILOVER}@{away[0]}"):
        return cluster.failover_s, away[0]
    return max(cluster.recovery_s, cluster.failover_s or 0), ""


def _describe_outage(cluster: Cluster, among: Nodes, since_ns: int) -> str:
    leader = cluster.observer.leader(among or cluster.nodes)
    when = f"while {join_and(sorted(among))} were connected to each other" if among else "without a fault"
    who = leader or ("none of them" if among else "no node")
    text = f"no write was acknowledged for {(cluster.world.now() - since_ns) // 10**9} s {when}, and {who} then led"
    failed = cluster.requests.last_failed.get(leader or "")
    if failed and failed.sent >= since_ns:
        text += f" (its last error: {_error_of(failed)})"
    return text


def _error_of(request: Request) -> str:
    return " ".join(request.error.split()) or "no response"


async def serve_among(cluster: Cluster, nodes: Nodes, rule: str, why: str) -> str:
    """Requires a write of whichever of these nodes claims to lead, in any term, and returns that node."""
    latest, now = cluster.latest, cluster.world.now
    began_ns = now()
    counted_ns = rose_ns = _start_of_limit_ns(cluster, nodes, began_ns)
    first_term = highest_term = max(latest[node].term for node in nodes)
    key = cluster.requests.new_key()
    failed_elections = 0
    limit_s = cluster.recovery_s
    while not cluster.is_overdue(rose_ns if failed_elections < MAX_FAILED_ELECTIONS else counted_ns, limit_s):
        for leader in [node for node in nodes if latest[node].is_leader]:
            if await cluster.count_successes(leader, [cluster.requests.write(leader, key)]):
                cluster.progress.add(rule)
                cluster.say(f"{leader} commits a write in term {latest[leader].term}")
                return leader
        if now() > began_ns + WAKE_UP_S * 1e9 and not any(latest[node].is_leader for node in nodes):
            cluster.write_to_each(nodes, key)
        if now() > counted_ns + MAX_LIMITS * limit_s * 1e9:
            raise NotReached(f"{join_and(sorted(nodes))} were still holding elections", is_final=True)
        await cluster.observer.sleep(2 * RETRY_S)
        term = max(latest[node].term for node in nodes)
        if term > highest_term:
            highest_term = term
            rose_ns = max(rose_ns, now())
            newest = max((latest[node] for node in nodes), key=lambda poll: (poll.log_end, poll.term))
            if newest.term == term or not newest.campaigns:
                failed_elections += 1

    responding = [node for node in nodes if latest[node].polled > began_ns]
    if 2 * len(responding) <= len(cluster.nodes):
        raise NotReached(f"too few of {join_and(sorted(nodes))} responded")  # one that could not join may be needed
    text = f"{why}, but {join_and(sorted(nodes))} acknowledged no write for {(now() - began_ns) / 1e9:.0f} s"
    if highest_term > first_term:
        text += f", from term {first_term} to term {highest_term}"
    raise Stalled(Stall(rule, nodes[0], began_ns, now(), text))


async def serve(cluster: Cluster, leader: str, rule: str = SERVES) -> None:
    """Requires a write of a leader that reaches a majority."""
    await _succeed(cluster, leader, rule, cluster.requests.write, [cluster.requests.new_key()])
    cluster.say(f"{leader} commits a write in term {cluster.latest[leader].term}")


async def read_back(cluster: Cluster, leader: str) -> None:
    await _succeed(cluster, leader, SERVES, cluster.requests.read, cluster.requests.keys)
    cluster.say(f"{leader} reads all that was written")


async def _succeed(
    cluster: Cluster, leader: str, rule: str, send: Callable[[str, str], Request], keys: list[str]
) -> None:
    """Sends only a few requests at a time, since a slow server would let all of a hundred time out."""
    began_ns = cluster.world.now()
    term = cluster.latest[leader].term
    while keys:
        requests = [send(leader, key) for key in keys[:CONCURRENT_REQUESTS]]
        await cluster.count_successes(leader, requests)
        failed = [request for request in requests if not request.is_ok]
        keys = [*(request.key for request in failed), *keys[CONCURRENT_REQUESTS:]]
        if len(failed) < len(requests):
            began_ns = cluster.world.now()
            continue

        await cluster.observer.refresh(leader)
        if not cluster.latest[leader].is_leader or cluster.latest[leader].term != term:
            raise NotReached(f"{leader} lost its leadership before it had served")
        if cluster.is_overdue(began_ns, cluster.recovery_s):
            text = (
                f"{leader} led term {term} and was connected to a majority, but for {cluster.recovery_s:g} s each "
                f"{failed[0].invocation.f} of {keys[0]} failed ({_error_of(failed[0])})"
            )
            cluster.say(f"keep sending a {failed[0].invocation.f} to {leader}, which leads term {term}")
            raise Stalled(Stall(rule, leader, began_ns, cluster.world.now(), text))
        waited_s = (cluster.world.now() - began_ns) / 1e9
        await cluster.observer.sleep(RETRY_S + waited_s / 20)
    cluster.progress.add(rule)
