"""What any Raft cluster must do, and what a connected majority does during a partial partition."""

from __future__ import annotations

from contextlib import suppress
from itertools import combinations
from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.raft.polled_invariants import CATCH_UP, LEADER_STAYS, MAJORITY, PARTIAL_PARTITION, SERVES
from raftstorm.checkers.raft.records import Poll
from raftstorm.checkers.raft.scenario_log import Stall
from raftstorm.harness.scenarios.observer import NotReached, Suspicious, Unsupported
from raftstorm.harness.scenarios.progress import (
    Stalled,
    awaited_followers,
    commit_among,
    commit_in_time,
    settle,
    writing,
)
from raftstorm.harness.scenarios.scenario import Witness, situation
from raftstorm.harness.scenarios.stage import Nodes, Stage

MIN_TERM_S: Final = 3.0
MIN_LEADERS: Final = 5
"""A system that moves its leader on purpose does not do that so often in a row."""


@situation(SERVES, CATCH_UP, is_basic=True)
async def healthy_cluster_commits(stage: Stage) -> Witness:
    """A write is acknowledged, and reaches every node."""
    leader = await commit_in_time(stage, stage.requests.new_key(), SERVES)
    text, followers = f"{leader} acknowledged a write", awaited_followers(stage, leader)
    if not followers:
        if not stage.promises(SERVES):
            raise Unsupported("needs a follower that promises to catch up")
        return Witness(leader, f"{text}, and no follower promises to catch up", [stage[leader]], rules=[SERVES])
    who = "the other nodes" if len(followers) == len(stage.nodes) - 1 else join_and(followers)
    return Witness(leader, f"{text}, and {who} caught up", [stage[leader]])


@situation(MAJORITY, is_basic=True)
async def each_majority_commits(stage: Stage) -> Witness:
    """Each bare majority is cut off from the leader, elects another, and commits."""
    remaining, polls, key = [*combinations(stage.nodes, stage.quorum)], [], stage.requests.new_key()
    while remaining:
        await settle(stage)
        if all(stage.observer.leader(stage.nodes) in each for each in remaining):
            with suppress(NotReached):
                await stage.lead(stage.others(*remaining[0])[0])
            await settle(stage)
        old = await stage.elect()
        remaining.remove(majority := min(remaining, key=lambda each: old in each))
        await stage.connect(majority)
        polls.append(stage[await commit_among(stage, key, majority)])
    return Witness(polls[-1].node, f"each of the {len(polls)} bare majorities committed a write on its own", polls)


@situation("committed-by-a-quorum")
async def minority_commits_nothing(stage: Stage) -> Witness:
    """A leader gets a write while it reaches just too few nodes."""
    old = await stage.elect()
    minority = [old, *stage.others(old)[: stage.quorum - 2]]
    rest = stage.others(*minority)
    if stage.reports("last_index"):  # that notices the cut before a leader can step down
        before = await stage.append(old, 1, minority, rest)
    else:
        await stage.connect_clients(old, 1)
        await stage.connect(minority, rest)
        write = stage.requests.write(old, stage.requests.new_key())
        await stage.glance()
        if (before := stage[old]).role != "leader":
            raise NotReached(f"{old} stepped down before it got a write")
        if await stage.within(stage.election_s, lambda: write.is_ok):
            await stage.commit(*rest)
            raise Suspicious(f"{old} acknowledged a write without a majority")
    await stage.look()
    after = stage[old]
    await stage.commit(*rest)
    if after.reached > before.reached:
        raise NotReached(f"{old} went on to commit entry {after.reached}, which it may have sent before the cut")
    text = f"{old} got a write while it led only {len(minority)} of {len(stage.nodes)} nodes, and committed nothing"
    return Witness(old, text, [before, after])


@situation(LEADER_STAYS)
async def leader_stays(stage: Stage) -> Witness:
    """Without faults, a leader lasts for several election timeouts: when idle, and with one write at a time."""
    term_s = max(MIN_TERM_S, 6 * stage.election_s)
    idle = await _lasting_leader(stage, term_s, "without any request")
    with writing(stage):
        busy = await _lasting_leader(stage, term_s, "with one write at a time")
    text = f"a leader kept its term for {term_s:.3g} s without any request, and as long with one write at a time"
    return Witness(busy[0].node, text, [*idle, *busy])


async def _lasting_leader(stage: Stage, term_s: float, load: str) -> list[Poll]:
    began_ns, first, limit_s = stage.now(), dict[int, Poll](), max(stage.recovery_s, 4 * term_s)
    calm_terms = set[int]()

    def lasting() -> list[Poll]:
        leader = stage.observer.leader(stage.nodes)  # one that ignores candidates may outlast its term
        if leader is None or (poll := stage[leader]).sent < began_ns:
            return []
        if poll.term not in first:
            if not stage.overload_since(first[max(first)].sent if first else began_ns):  # or else that deposed the last
                calm_terms.add(poll.term)
            first[poll.term] = poll
        return [first[poll.term], poll] if poll.sent - first[poll.term].polled > term_s * 1e9 else []

    stage.say(f"wait until a leader has lasted {term_s:.3g} s {load}")
    if span := await stage.within(limit_s, lasting):
        return span
    text = f"without a fault and {load}, {len(first)} terms had a leader in {limit_s:.3g} s"
    text += f", and none was seen to last {term_s:.3g} s"
    if len(calm_terms) < MIN_LEADERS:
        raise NotReached(text)
    raise Stalled(Stall(LEADER_STAYS, first[max(first)].node, began_ns, stage.now(), text))


@situation(PARTIAL_PARTITION)
async def partial_partition_lasts(stage: Stage) -> Witness:
    """A bare majority is connected, and the old leader has a link to one of its nodes, in one or both directions."""
    notes, polls, limit_s = [], [], stage.failover_s or stage.observer.limit_s
    for sends, receives in ((True, True), (True, False), (False, True)):
        await settle(stage)
        bridge, *_ = rest = stage.others(old := await stage.elect())[: stage.quorum]
        polls.append(stage[old])
        await stage.connect(rest, one_way=[*[(old, bridge)] * sends, *[(bridge, old)] * receives])
        if (since_ns := await _stalled_since(stage, rest, limit_s)) is not None:
            link = "exchange messages with" if sends == receives else "send to" if sends else "receive from"
            text = f"no write was acknowledged for {limit_s:g} s while {join_and(sorted(rest))} were connected"
            notes.append(f"{text}, and the leader {old} could only {link} {bridge}")
            if stage.failover_s:
                raise Stalled(Stall(PARTIAL_PARTITION, old, since_ns, stage.now(), notes[0]))
    if notes:
        raise Unsupported(f"{'; '.join(notes)}. The paper's Raft allows that: set failover_timeout_s to rule it out")
    text = "writes went on while a leader had a link to only one node, in both directions and in each alone"
    return Witness(polls[-1].node, text, polls)


async def _stalled_since(stage: Stage, majority: Nodes, limit_s: float) -> int | None:
    """Writes until the nodes that are cut off have campaigned several times."""
    began_ns = since_ns = stage.now()
    key, acknowledged = stage.requests.new_key(), 0
    with writing(stage) as writes:
        while since_ns < began_ns + 4 * stage.election_s * 1e9:
            await stage.sleep(stage.election_s / 2)
            if (count := sum(each.is_ok for each in writes)) > acknowledged:
                since_ns, acknowledged = stage.now(), count
            elif stage.is_overdue(since_ns, limit_s):
                return since_ns
            elif not stage.observer.leader(majority):
                stage.wake_up(majority, key)
    return None
