"""Changes of the members (Raft paper, section 6; Ongaro's dissertation, chapter 4).

A library may change one voter at a time or use joint configurations, and may let a change take effect when it is
appended or when it is applied. No step assumes one of these. Where one rules a situation out, it is not reached.
"""

from __future__ import annotations

from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.raft.member_changes import ChangeKind, Standing
from raftstorm.checkers.raft.polled_invariants import AGREES, ELECTS, KEEPS_CHANGES
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios import member_steps as steps
from raftstorm.harness.scenarios.faults import PACKETS, PAUSE
from raftstorm.harness.scenarios.member_occasions import (
    BRINGS_MEMBERS,
    CATCHES_UP,
    ONLY_VOTERS,
    OVERLAPS,
    OVERLAPS_LATER,
    VOTERS_ELECT,
)
from raftstorm.harness.scenarios.member_steps import member_scenario, requests_of, shows
from raftstorm.harness.scenarios.observer import LostRace, NotReached, Suspicious, TimedOut, campaigns
from raftstorm.harness.scenarios.progress import settle
from raftstorm.harness.scenarios.scenario import Witness
from raftstorm.harness.scenarios.stage import CRASHES, FIVE_NODES, LEARNERS, SNAPSHOT_WRITES, SNAPSHOTS, Stage

REMOVE: Final = ChangeKind.REMOVE


def _latest(stage: Stage) -> list[Poll]:
    return [stage[node] for node in stage.nodes if node not in stage.observer.stopped]


def _require_unchanged(stage: Stage, nodes: list[str]) -> None:
    for poll in (stage[node] for node in nodes):
        if poll.members and not all(shows(poll, node, Standing.VOTER) for node in nodes):
            raise LostRace(f"{poll.node} got a removal before the leader was cut off")


# Configurations that are lost, restored and replaced


@member_scenario(AGREES, needs=("last_index", CRASHES))
async def change_is_overwritten(stage: Stage) -> Witness:
    """A leader is cut off with a removal, and may take a snapshot. The entry is replaced, and then it restarts.

    If the new leader sends a snapshot instead of entries, nothing is truncated, which may hide a mistake."""
    await stage.connect_clients(await stage.elect(), SNAPSHOT_WRITES[0])
    # With a fixed number of writes, each repetition may meet the others' next snapshot at the same step.
    rest = stage.others(old := await stage.commit(count=stage.rng.randrange(1, SNAPSHOT_WRITES[0] // 2)))
    before = stage[old]
    stale = await steps.cut_and_send(stage, old, SNAPSHOT_WRITES[0], [rest], REMOVE, rest[0])
    _require_unchanged(stage, rest)
    await stage.commit(*rest)
    await stage.within(2 * stage.election_s, lambda: stage[old].snapshot_index != before.snapshot_index)
    await steps.agree(stage)
    if rest[0] in stage.observer.absent:
        raise NotReached(f"the removal of {rest[0]} was committed after all")
    may_have_installed = any((stage[node].snapshot_index or 0) >= stale.reached for node in rest)
    await stage.undo(await stage.crash(old))
    text = f"{old} was cut off with a request to remove {rest[0]}, lost its last entries, and restarted"
    return Witness(old, text, [stale, *await steps.agree(stage)], may_be_luck=may_have_installed)


@member_scenario(KEEPS_CHANGES, needs=(CRASHES,))
async def change_survives_restart(stage: Stage) -> Witness:
    """All members crash just after a removal."""
    await steps.remove(stage, removed := stage.others(await stage.commit())[0])
    return await _restart_without(stage, removed, stage[await stage.elect()], "the removal")


@member_scenario(KEEPS_CHANGES, needs=(SNAPSHOTS, CRASHES))
async def change_survives_compaction(stage: Stage) -> Witness:
    """All members crash once only their snapshots have a removal."""
    await stage.await_snapshots()
    await steps.remove(stage, removed := stage.others(await stage.commit())[0])
    before = stage[await stage.elect()]
    await stage.compact(stage.members, before.end)
    return await _restart_without(stage, removed, before, "a snapshot of the removal")


async def _restart_without(stage: Stage, removed: str, before: Poll, after: str) -> Witness:
    await stage.undo(await stage.crash(*stage.members))
    text = f"all members crashed after {after} of {removed}, and came back without {removed}"
    return Witness(before.node, text, [before, *await steps.agree(stage)])


@member_scenario(BRINGS_MEMBERS, needs=(SNAPSHOTS, CRASHES))
async def change_arrives_in_snapshot(stage: Stage) -> Witness:
    """A node misses a change, gets a snapshot that covers it, and restarts. With three nodes, it is a learner."""
    if len(stage.nodes) == 3:
        stage.needs(LEARNERS)
        _, _, behind = await steps.with_learner(stage)
        await stage.connect(rest := stage.others(behind))
        await steps.change(stage, ChangeKind.PROMOTE, behind, *rest, tries=1)
    else:
        behind, removed, *_ = stage.others(await stage.commit())
        await stage.connect(stage.others(behind))
        await steps.remove(stage, removed, *(rest := stage.others(behind, removed)))
    changed = stage[await stage.commit(*rest)]
    before, index = stage[behind], await stage.compact(rest, changed.end)
    await stage.drop_messages(await stage.elect(*rest))  # the leader may still be trying to send the entries
    await stage.heal()
    await stage.installed(behind, index)
    early = (poll for poll in stage.since(before.polled, behind) if poll.members == changed.members)
    if any(poll.snapshot_index is not None and poll.snapshot_index <= before.end for poll in early):
        raise NotReached(f"{behind} got the change as an entry, before any snapshot")
    await steps.agree(stage)
    await stage.undo(await stage.crash(behind))
    text = f"{behind} missed a change to {changed.members}, got a snapshot that covers it, and restarted"
    return Witness(behind, text, [before, changed, *await steps.agree(stage)])


# Changes that must wait


@member_scenario(OVERLAPS, needs=("last_index",))
async def two_changes_at_once(stage: Stage) -> Witness:
    """A leader that is cut off is asked to remove all other nodes, which would make it a majority by itself."""
    rest = stage.others(old := await stage.commit())
    stale = await steps.cut_and_send(stage, old, 2, [rest], REMOVE, *rest)
    _require_unchanged(stage, rest)
    await stage.commit(*rest)
    await stage.look()
    text = f"{old} was cut off and asked to remove {join_and(sorted(rest))} at once, and committed nothing"
    return Witness(old, text, [stale, *_latest(stage)])


@member_scenario(OVERLAPS_LATER, needs=(FIVE_NODES, "last_index", "last_term", PACKETS))
async def change_before_first_commit(stage: Stage) -> Witness:
    """Two leaders each remove another of four voters, the second before it has committed an entry of its term.

    Then the two configurations have disjoint majorities. This is the dissertation's erratum of 2015."""
    while len(stage.members) > 4:
        await steps.remove(stage, stage.others(await stage.commit())[0])
    *pair, shared = stage.others(old := await stage.commit())
    await stage.connect([old, *pair])  # so that the node which votes for both cannot win
    if await stage.commit(old, *pair) != old:
        raise NotReached(f"{old} lost its leadership")
    await steps.cut_and_send(stage, old, 2, [], REMOVE, pair[0])
    _require_unchanged(stage, pair)
    await requests_of(stage).allow_removal(old)
    await stage.connect(pair)
    # The delay must outlast the start of a cut, but not a vote's timeout. So attempts try a longer and a shorter one.
    delay = await stage.delay(pair, [shared], share=(0.25, 0.5, 0.3)[stage.attempt % 3])
    await stage.connect([*pair, shared])
    first = stage[new := await stage.elect(*pair)]
    cut, asked = stage.begin_cut([pair]), steps.send(stage, new, REMOVE, old)
    await stage.sleep(steps.ARRIVAL_NS / 1e9)
    await stage.observer.refresh(new)
    has_led = stage[new].role == "leader"
    await stage.replace_cut(cut, [pair])
    await stage.responses(new, [stage.requests.write(new, stage.requests.new_key())])
    await stage.undo(delay)
    await steps.outcomes(stage, asked)
    await stage.look()
    if not has_led and (asked.is_refused or stage[new].members == first.members):
        raise LostRace(f"{new} may have stepped down before the request arrived")
    if (stage[shared].last_term or 0) >= first.term:
        raise LostRace(f"{shared} got an entry of {new} before it could be cut off")
    polls = _latest(stage)
    await stage.connect(pair, [old, shared])
    if stage[new].reached > max(first.end, stage[shared].reached):  # the harm needs another election
        await stage.within(stage.observer.limit_s, lambda: stage[old].role == "leader" and not stage[old].uncommitted)
        await stage.look()
    text = f"{new} was asked to remove {old} before its first commit, and committed nothing with half of the voters"
    return Witness(new, text, [first, *polls])


# Nodes that must not count


async def _write_while_cutting(stage: Stage, leader: str, group: list[str]) -> None:
    """Only a write between the cut and the leader's step-down reaches just this group."""
    cut, key = stage.begin_cut([group]), stage.requests.new_key()
    while cut and not cut.result:
        stage.requests.write(leader, key)
        await stage.sleep(stage.election_s / 12)
    await stage.replace_cut(cut, [group])
    await stage.within(stage.election_s, (last := stage.requests.write(leader, key)).done)
    if last.is_ok:
        raise Suspicious(f"{leader} acknowledged a write without a majority of its voters")


@member_scenario(ONLY_VOTERS, needs=(LEARNERS, "last_index"))
async def learner_gets_entry(stage: Stage) -> Witness:
    """A leader would have a majority for an entry if the learner's copy counted."""
    leader, voters, learner = await steps.with_learner(stage)
    before = stage[leader]
    await _write_while_cutting(stage, leader, [leader, learner, *voters[: stage.quorum - 2]])
    await stage.look()
    text = f"{leader} did not commit an entry that half of its voters and the learner {learner} had"
    return Witness(leader, text, [before, *_latest(stage)])


@member_scenario(ONLY_VOTERS, needs=("last_index", PACKETS))
async def leader_stores_own_removal(stage: Stage) -> Witness:
    """A leader would have a majority for its own removal if its own copy counted (dissertation, 4.2.2)."""
    near, _ = stage.halves(leader := await stage.commit())
    await requests_of(stage).allow_removal(leader)
    share = 0.2 / 4**stage.attempt  # an append may time out within a heartbeat
    delay = await stage.delay(near, [leader], share)
    await stage.connect([leader, *near])
    began_ns = stage.now()
    stage.observer.absent.add(leader)
    await steps.outcomes(stage, steps.send(stage, leader, REMOVE, leader))
    await stage.undo(delay)
    leaving = [poll for poll in stage.since(began_ns, leader) if poll.members and leader not in poll.members.voters]
    if not leaving or not leaving[0].uncommitted:
        raise NotReached(f"{leader} did not use a configuration without itself before it was committed", is_final=True)
    copies = [[poll.polled for poll in stage.since(began_ns, node) if poll.end >= leaving[0].end] for node in near]
    copied_ns = max(min(each, default=stage.now()) for each in copies)
    responded_ns = copied_ns + stage.delay_s(share) * 1e9 + steps.ARRIVAL_NS
    if not any(poll.role == "leader" and poll.sent > responded_ns for poll in leaving):
        raise NotReached(f"{leader} stepped down before the delayed responses had arrived")
    await stage.look()
    text = f"{leader} did not commit its own removal, which half of the remaining voters had"
    return Witness(leader, text, [leaving[0], *_latest(stage)])


@member_scenario(VOTERS_ELECT, needs=(LEARNERS, PAUSE))
async def learner_is_asked_to_vote(stage: Stage) -> Witness:
    """A candidate would have a majority if the learner's vote counted. The other voters stay in an older term."""
    leader, voters, learner = await steps.with_learner(stage)
    return await _campaign_beside(stage, learner, "the learner", leader, voters[: stage.quorum - 1])


@member_scenario(VOTERS_ELECT, needs=(PAUSE,))
async def removed_node_keeps_running(stage: Stage) -> Witness:
    """The same for a removed node's vote (NATS f618bca80), and for its copy if the leader still sends it entries."""

    async def require_running() -> None:
        try:
            await stage.observer.refresh(removed, seconds=max(2, stage.election_s))
        except TimedOut:
            raise NotReached(f"{removed} reports no status after its removal", is_final=True) from None

    await requests_of(stage).allow_removal(removed := stage.others(await stage.commit())[0])
    stage.observer.absent.add(removed)
    await steps.change(stage, REMOVE, removed)
    leader = await stage.commit()
    await stage.equal_logs()
    await require_running()
    if not all(shows(stage[node], removed, Standing.OUT) for node in stage.members):
        raise NotReached(f"not all voters learnt of the removal of {removed}")
    if stage[removed].end >= stage[leader].end:
        await _write_while_cutting(stage, leader, [leader, removed, *stage.others(leader)[: stage.quorum - 2]])
        await stage.look()
        await stage.connect(stage.nodes)
        leader = await stage.commit()
        await stage.equal_logs()
    half = stage.others(leader)[: stage.quorum - 1]
    witness = await _campaign_beside(stage, removed, "the removed node", leader, half)
    await require_running()
    await steps.stop_removed(stage, removed)
    return witness


async def _campaign_beside(stage: Stage, outsider: str, called: str, leader: str, half: list[str]) -> Witness:
    term = stage[leader].term
    await stage.connect()
    pause = await stage.pause(*stage.others(outsider, *half))
    await stage.within(8 * stage.election_s, lambda: stage.has_pre_vote or all(stage[n].term > term + 3 for n in half))
    if any(stage[node].role == "leader" for node in half):
        raise NotReached(f"{leader} lost its leadership")
    await stage.connect([outsider, *half])
    await stage.observer.refresh()
    before, began_ns = _latest(stage), stage.now()
    await stage.within(4 * stage.election_s, lambda: stage.observer.leader(half))
    await stage.undo(pause)
    await stage.look()
    polls = [*before, *stage.since(began_ns, outsider, *half)]
    node = next((poll.node for poll in polls if poll.node in half and campaigns(poll)), half[0])
    return Witness(node, f"{node} campaigned among half of the voters and {called} {outsider}, and lost", polls)


# Majorities that must serve


async def _elect_among(stage: Stage, group: list[str], why: str) -> list[Poll]:
    before = [stage[node] for node in group]
    await stage.connect(group)
    leader = await steps.serve_among(stage, group, ELECTS, f"{why}, and a majority of the voters was connected")
    await stage.observer.refresh(leader)
    await stage.observer.refresh(*group)
    return [*before, *(stage[node] for node in group)]


@member_scenario(ELECTS, needs=(LEARNERS,))
async def promoted_node_votes(stage: Stage) -> Witness:
    """The leader is lost, and the deciding voter has not heard of its own promotion (dissertation, 4.1)."""
    _, _, learner = await steps.with_learner(stage)
    await stage.connect(rest := stage.others(learner))
    await steps.change(stage, ChangeKind.PROMOTE, learner, *rest, tries=1)
    voters = stage.others(leader := await stage.commit(*rest), learner)[: stage.quorum - 1]
    await _know_of_promotion(stage, voters, learner, stage[leader].reached)
    if shows(stage[learner], learner, Standing.VOTER):
        raise NotReached(f"{learner} heard of its promotion")
    polls = await _elect_among(stage, [*voters, learner], f"the promotion of {learner} was committed without it")
    return Witness(learner, f"{learner} had not heard of its promotion, and an election needed its vote", polls)


@member_scenario(ELECTS, needs=(LEARNERS,))
async def promoted_node_campaigns(stage: Stage) -> Witness:
    """The leader is lost, and only a promoted node can win, which the deciding voter takes for a learner."""
    leader, (unaware, *voters), learner = await steps.with_learner(stage)
    await steps.cut_and_send(stage, leader, 1, [stage.others(unaware)], ChangeKind.PROMOTE, learner)
    if not (asked := requests_of(stage).changes[-1]).is_ok:
        text = f"{leader} did not promote {learner} without {unaware} ({asked.error})"
        raise NotReached(text, is_final=not voters and not shows(stage[leader], learner, Standing.VOTER))
    if voters:
        await stage.commit(leader)
        await _know_of_promotion(stage, [learner, *voters], learner, stage[leader].reached)
        await _write_while_cutting(stage, leader, [leader, learner])
    await _know_of_promotion(stage, [learner], learner, 0)
    if not shows(stage[unaware], learner, Standing.LEARNER):
        raise LostRace(f"{unaware} heard of the promotion")
    group = [learner, unaware, *voters][: stage.quorum]
    polls = await _elect_among(stage, group, f"the promotion of {learner} was committed without {unaware}")
    if stage.observer.leader(group) != learner:
        raise NotReached(f"{learner} was not the only node that could win")
    return Witness(unaware, f"{learner} won an election with the vote of {unaware}, which took it for a learner", polls)


async def _know_of_promotion(stage: Stage, nodes: list[str], promoted: str, index: int) -> None:
    def is_known() -> bool:
        return all(shows(stage[node], promoted, Standing.VOTER) and stage[node].reached >= index for node in nodes)

    await stage.wait(is_known, f"{join_and(nodes)} did not learn of the promotion")


@member_scenario(ELECTS)
async def leader_removes_itself(stage: Stage) -> Witness:
    """The removed leader stays connected. It may go on serving for a while, but must not just block the others."""
    rest = stage.others(old := await stage.commit())
    before = _latest(stage)
    await requests_of(stage).allow_removal(old)
    await steps.outcomes(stage, asked := steps.send(stage, old, REMOVE, old))
    if asked.is_refused:
        raise NotReached(f"{old} refused to remove itself ({asked.error})")
    stage.observer.absent.add(old)
    await stage.see(rest, lambda poll: shows(poll, old, Standing.OUT), f"{old} did not remove itself")
    await stage.within(3 * stage.election_s, lambda: stage.observer.leader(rest))  # it may serve only for a moment
    await steps.serve_among(stage, [old, *rest], ELECTS, f"the leader {old} had removed itself, and there was no fault")
    await steps.stop_removed(stage, old)
    text = f"the leader {old} removed itself and stayed connected, and the cluster went on serving"
    return Witness(rest[0], text, [*before, *await steps.agree(stage)])


# Nodes that join


@member_scenario(CATCHES_UP)
async def removed_node_returns(stage: Stage) -> Witness:
    """A node is removed and added again within one term, so the leader may remember how far it had got."""
    node = stage.others(leader := await stage.commit(count=3))[0]
    await stage.equal_logs()
    before, term = stage[node], stage[leader].term
    await steps.remove(stage, node)
    without = stage[await stage.commit()]
    await steps.add(stage, node)
    if stage[leader].term != term:
        raise NotReached(f"the term changed before {node} was back")
    text = f"{node} was removed, and added again in the same term"
    has_compacted = (stage[leader].snapshot_index or 0) > before.end  # a snapshot repairs what the leader remembers
    return Witness(node, text, [before, without, *await steps.agree(stage)], may_be_luck=has_compacted)


@member_scenario(CATCHES_UP)
async def node_starts_before_it_is_added(stage: Stage) -> Witness:
    """A node that is no member runs for some elections, in which it may campaign, or lead a cluster of its own."""
    await steps.remove(stage, node := stage.others(await stage.commit())[0])
    without = stage[await stage.commit()]
    if not await steps.start(stage, node):
        await steps.stop_removed(stage, node)
        raise NotReached(f"{node} reports no status before it is added", is_final=True)
    await stage.sleep(3 * stage.election_s)
    waiting = stage[node]
    await steps.add(stage, node)
    return Witness(
        node, f"{node} ran as a non-member, and was then added", [waiting, without, *await steps.agree(stage)]
    )


@member_scenario(CATCHES_UP)
async def node_is_added_while_down(stage: Stage) -> Witness:
    """A node starts only when the leader that has added it has been replaced."""
    before = stage[node := stage.others(await stage.commit())[0]]
    await steps.remove(stage, node)
    without = stage[await stage.commit()]
    await steps.change(stage, ChangeKind.ADD, node, tries=1)
    await settle(stage)
    term = stage[leader := await stage.elect()].term
    await stage.connect()  # after a quick restart instead, some servers go on leading their term
    await stage.depose(leader, stage.members)
    await stage.connect(stage.nodes)
    why = f"{node} had been added, and all other voters were running"
    if stage[await steps.serve_among(stage, stage.members, ELECTS, why)].term == term:
        raise NotReached(f"{leader} still led term {term} after it was cut off")
    await stage.sleep(stage.election_s)  # the new leader's first messages to the node must fail
    await steps.rejoin(stage, node)
    text = f"{node} was added while it was down, and started after an election"
    return Witness(node, text, [before, without, *await steps.agree(stage)])
