"""What any Raft cluster must do, and what a connected majority does during a partial partition."""

from __future__ import annotations

from contextlib import suppress
from itertools import combinations
from typing import Final

from raftstorm.scenarios import NotReached, Poll, Stage, Suspicious, Unsupported, Witness, names, scenario

MIN_TERM_S: Final = 3.0
MIN_LEADERS: Final = 5
"""A system that moves its leader on purpose does not do that so often in a row."""


@scenario("Request liveness", "Follower catch-up")
async def healthy_cluster_commits(stage: Stage) -> Witness:
    """A write is acknowledged, and reaches every node."""
    leader = await stage.require_commit(rule="Request liveness")
    followers = [node for node in stage.nodes if node != leader and stage.must_catch_up(node)]
    if followers:
        return Witness(leader, f"{leader} acknowledged a write, and {names(followers)} caught up")
    if not stage.promises("Request liveness"):
        raise Unsupported("a follower that promises to catch up", "Take replication out of not_promised.")
    text = f"{leader} acknowledged a write, and no follower promises to catch up"
    return Witness(leader, text, rules=["Request liveness"])


@scenario("Availability with a majority")
async def each_majority_commits(stage: Stage) -> Witness:
    """Each bare majority is cut off from the leader, elects another, and commits."""
    remaining = list(combinations(stage.nodes, stage.quorum))
    polls = []
    while remaining:
        await stage.settle()
        old_leader = await stage.elect()
        if all(old_leader in majority for majority in remaining):
            outsider = stage.others(*remaining[0])[0]
            with suppress(NotReached):
                await stage.lead(outsider)
            await stage.settle()
            old_leader = await stage.elect()
        without_leader = [majority for majority in remaining if old_leader not in majority]
        majority = (without_leader or remaining)[0]
        remaining.remove(majority)
        await stage.connect(majority)
        new_leader = await stage.require_commit(*majority)
        polls.append(stage[new_leader])
    return Witness(new_leader, f"each of the {len(polls)} bare majorities committed a write on its own", polls)


@scenario("Commit quorum")
async def minority_commits_nothing(stage: Stage) -> Witness:
    """A leader gets a write while it reaches just too few nodes."""
    old_leader = await stage.elect()
    minority = [old_leader, *stage.others(old_leader)[: stage.quorum - 2]]
    majority = stage.others(*minority)
    if stage.has("last_index"):
        before = await stage.append(old_leader, 1, minority, majority)
    else:  # no status shows the entry, so the node must still lead after the write has arrived
        await stage.connect_clients(old_leader, 1)
        await stage.connect(minority, majority)
        write = stage.write(old_leader)
        await stage.glance()
        before = stage[old_leader]
        if not before.is_leader:
            raise NotReached(f"{old_leader} stepped down before it got a write")
        if await stage.within(stage.election_s, lambda: write.is_ok):
            await stage.commit(*majority)
            raise Suspicious(f"{old_leader} acknowledged a write without a majority")
    await stage.look()
    after = stage[old_leader]
    await stage.commit(*majority)

    if after.reached > before.reached:
        raise NotReached(f"{old_leader} went on to commit entry {after.reached}, which it may have sent before the cut")
    text = f"{old_leader} got a write while it led only {len(minority)} of {len(stage.nodes)} nodes"
    return Witness(old_leader, f"{text}, and committed nothing", [before, after])


@scenario("Leader stability")
async def leader_stays(stage: Stage) -> Witness:
    """Without faults, a leader lasts for several election timeouts: when idle, and with one write at a time."""
    term_s = max(MIN_TERM_S, 6 * stage.election_s)
    idle = await _lasting_leader(stage, term_s, "without any request")
    with stage.writing():
        busy = await _lasting_leader(stage, term_s, "with one write at a time")
    text = f"a leader kept its term for {term_s:.3g} s without any request, and as long with one write at a time"
    return Witness(busy[0].node, text, [*idle, *busy])


async def _lasting_leader(stage: Stage, term_s: float, load: str) -> list[Poll]:
    """Returns two statuses of one leader in one term that are `term_s` apart."""
    began = stage.now()
    limit_s = max(stage.recovery_s, 4 * term_s)
    first_of_term: dict[int, Poll] = {}
    calm_terms = set()

    def lasting() -> list[Poll]:
        leader = stage.leader_among(*stage.nodes)  # one that ignores candidates may outlast its term
        if leader is None or stage[leader].sent < began:
            return []
        poll = stage[leader]
        if poll.term not in first_of_term:
            previous_began = max((first.sent for first in first_of_term.values()), default=began)
            if not stage.was_overloaded(previous_began):  # or else a stall may have deposed the previous leader
                calm_terms.add(poll.term)
            first_of_term[poll.term] = poll
        first = first_of_term[poll.term]
        return [first, poll] if poll.sent - first.polled > term_s * 1e9 else []

    stage.say(f"wait until a leader has lasted {term_s:.3g} s {load}")
    span = await stage.within(limit_s, lasting)
    if not span:
        text = f"without a fault and {load}, {len(first_of_term)} terms had a leader in {limit_s:.3g} s"
        text += f", and none was seen to last {term_s:.3g} s"
        if len(calm_terms) >= MIN_LEADERS:
            last_leader = first_of_term[max(first_of_term)].node
            stage.report_stall("Leader stability", last_leader, began, text)
        raise NotReached(text)
    return span


@scenario("Availability in a partial partition")
async def partial_partition_lasts(stage: Stage) -> Witness:
    """A bare majority is connected, and the old leader has a link to one of its nodes, in one or both directions."""
    limit_s = stage.failover_s or stage.step_s
    outages = []
    polls = []
    for link in ("exchange messages with", "send to", "receive from"):
        await stage.settle()
        old_leader = await stage.elect()
        majority = stage.others(old_leader)[: stage.quorum]
        bridge = majority[0]
        polls.append(stage[old_leader])
        one_way = []
        if link != "receive from":
            one_way.append((old_leader, bridge))
        if link != "send to":
            one_way.append((bridge, old_leader))
        await stage.connect(majority, one_way=one_way)
        stalled_since = await _stalled_since(stage, majority, limit_s)
        if stalled_since is None:
            continue
        outage = f"no write was acknowledged for {limit_s:g} s while {names(majority)} were connected"
        outage += f", and the leader {old_leader} could only {link} {bridge}"
        if stage.failover_s:
            stage.report_stall("Availability in a partial partition", old_leader, stalled_since, outage)
        outages.append(outage)

    if outages:
        remedy = "The paper's Raft may stall like this: set failover_timeout_s if yours must not."
        raise Unsupported("a promise of failover", remedy, because="; ".join(outages))
    text = "writes went on while a leader had a link to only one node, in both directions and in each alone"
    return Witness(old_leader, text, polls)


async def _stalled_since(stage: Stage, majority: list[str], limit_s: float) -> int | None:
    """Writes until the nodes that are cut off have campaigned several times. Returns None if writes went on."""
    progressed = stage.now()
    until = progressed + 4 * stage.election_s * 1e9
    key = stage.new_key()
    acknowledged = 0
    with stage.writing() as writes:
        while progressed < until:
            await stage.within(stage.election_s / 2, lambda: False)
            count = sum(write.is_ok for write in writes)
            if count > acknowledged:
                progressed = stage.now()
                acknowledged = count
            elif stage.is_overdue(progressed, limit_s):
                return progressed
            elif not stage.leader_among(*majority):
                stage.wake_up(majority, key)
    return None
