"""The verbs of scenarios that change the members.

A removed node may exit, or campaign for ever and so depose each leader. It is therefore stopped once its removal is
known, and counts as `absent` until it has been added again. Every attempt ends with all nodes as voters.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import wraps
from typing import Final

from raftstorm.checkers.counterexample import join_and
from raftstorm.checkers.raft.configurations import STEADY_NS
from raftstorm.checkers.raft.member_changes import RESULTS, Change, ChangeKind, Standing
from raftstorm.checkers.raft.polled_invariants import AGREES, RECOVERS
from raftstorm.checkers.raft.records import LAG_NS, Poll
from raftstorm.checkers.raft.scenario_log import Stall
from raftstorm.harness.nemesis.catch_up import MAX_LIMITS
from raftstorm.harness.scenarios.faults import KILL, MEMBERSHIP, NotHealed
from raftstorm.harness.scenarios.member_requests import MemberRequests
from raftstorm.harness.scenarios.observer import (
    WAIT_INTERVAL_S,
    LostRace,
    NotReached,
    Suspicious,
    TimedOut,
    Unsupported,
    campaigns,
)
from raftstorm.harness.scenarios.progress import Stalled, settle
from raftstorm.harness.scenarios.scenario import Scenario, Steps, Witness, scenario
from raftstorm.harness.scenarios.stage import MEMBER_CHANGES, RETRY_S, WAKE_UP_S, Nodes, Stage

COMMON_NEEDS: Final = ("voters", MEMBER_CHANGES, MEMBERSHIP, KILL)
MAX_FAILED_ELECTIONS: Final = 20
"""Without pre-vote, a candidate that cannot win may stay ahead of one that can for any time. Its terms do not count."""
AGREEMENT_S: Final = 5 * STEADY_NS / 1e9
"""In this time, the checks during a scenario prove a disagreement."""
ARRIVAL_NS: Final = 25_000_000
"""A change gets this long to reach its node over a new connection, and to be handled."""
REPEATS: Final = 2
REQUEST_ELECTIONS: Final = 4
"""The timeout of a change. A leader that is cut off may never respond."""


def member_scenario(*rules: str, needs: tuple[str, ...] = ()) -> Callable[[Steps], Scenario]:
    def declare(steps: Steps) -> Scenario:
        @wraps(steps)
        async def play_and_restore(stage: Stage) -> Witness:
            await stage.elect()
            if not await stage.within(stage.election_s, lambda: _all_vote(stage)):
                raise Unsupported("needs voters that lists the names of all nodes")
            try:
                witness = await steps(stage)
                await _prove_requests(stage, witness.node)
            except NotReached:
                with suppress(NotReached):
                    await stage.look()
                await _restore(stage)
                raise
            await _restore(stage)
            await agree(stage)
            return witness

        return scenario(*rules, needs=(*COMMON_NEEDS, *needs))(play_and_restore)

    return declare


async def _prove_requests(stage: Stage, spared: str) -> None:
    """That a change did no harm shows nothing if the client's requests have no effect at all."""
    if not requests_of(stage).has_worked and len({poll.members for poll in stage.observer.polls} - {None}) == 1:
        await remove(stage, stage.others(await _find_members(stage), spared)[0])


def _all_vote(stage: Stage) -> bool:
    leader = stage.observer.leader(stage.nodes)
    return leader is not None and all(shows(stage[leader], node, Standing.VOTER) for node in stage.nodes)


def requests_of(stage: Stage) -> MemberRequests:
    assert stage.member_requests is not None
    return stage.member_requests


def shows(poll: Poll, node: str, standing: Standing) -> bool:
    """Returns True if a poll has a configuration that is not joint, and in which the node has this standing."""
    return poll.members is not None and not poll.members.outgoing and poll.members.standing(node) is standing


# Changes


def send(stage: Stage, via: str, kind: ChangeKind, node: str) -> Change:
    timeout_s = max(1.0, REQUEST_ELECTIONS * stage.election_s) * (1 + stage.attempt)
    change = requests_of(stage).send(via, kind, node, timeout_s)
    stage.say(f"ask {via} to {'remove' if kind is ChangeKind.REMOVE else 'make'} {_goal(change)}")
    return change


def _goal(change: Change) -> str:
    return change.node if change.kind is ChangeKind.REMOVE else f"{change.node} {RESULTS[change.kind][0]}"


async def outcomes(stage: Stage, *changes: Change) -> None:
    await stage.wait(lambda: all(each.is_done for each in changes), "a change got no response", 4 * stage.recovery_s)


async def change(stage: Stage, kind: ChangeKind, node: str, *among: str, tries: int = 0) -> str:
    """Asks the leader until it has committed a change, and returns it. `tries` limits the unknown outcomes."""
    began_ns, goal, unknown = stage.now(), RESULTS[kind][0], 0
    while True:
        await outcomes(stage, asked := send(stage, leader := await stage.elect(*among), kind, node))
        if not asked.is_ok:  # a new leader may accept no change before it has committed an entry
            leader = await stage.commit(*among)
        await stage.observer.refresh(leader)
        if await stage.within(stage.observer.limit_s * asked.is_ok, lambda: shows(stage[leader], node, goal)):  # noqa: B023
            stage.say(f"{leader} uses {stage[leader].members}")
            requests_of(stage).has_worked = True
            return leader
        unknown += not asked.is_refused
        if asked.is_ok or stage.now() > began_ns + stage.recovery_s * 1e9 or 0 < tries <= unknown:
            why = asked.error or "it acknowledged the request"
            raise NotReached(f"{leader} did not make {node} {goal} ({why})", is_final=0 < tries <= unknown)
        await stage.sleep(4 * RETRY_S)


async def cut_and_send(
    stage: Stage, leader: str, writes: int, groups: list[Nodes], kind: ChangeKind, *nodes: str
) -> Poll:
    """Connects only these groups, and sends changes and writes to a leader before it notices. Returns its longest log.

    One of several changes may rightly be refused, so the node must be seen to lead after they have all arrived.
    They are repeated, because a leader in a joint configuration may take each only one step further."""
    sent, began_ns, sent_ns, before, earlier_writes = list[Change](), stage.now(), 0, stage[leader], 0
    await requests_of(stage).allow_removal(*nodes)

    async def poll_closely() -> None:
        while stage[leader].role == "leader" and stage.now() < sent_ns + stage.election_s * 1e9:
            stage.observer.hasten(leader)
            await stage.observer.world.sleep(WAIT_INTERVAL_S)

    async def repeat() -> None:
        for node in nodes * REPEATS if len(nodes) > 1 else ():
            await stage.observer.world.sleep(ARRIVAL_NS / 1e9)
            if stage[leader].role == "leader":
                send(stage, leader, kind, node)

    def send_once() -> None:
        nonlocal sent_ns, earlier_writes
        if not sent:
            earlier_writes = stage.requests.writes_sent - 1  # the last one has gone unanswered
            sent[:], sent_ns = [send(stage, leader, kind, node) for node in nodes], stage.now()
            stage.observer.world.spawn(poll_closely(), name="polls")
            stage.observer.world.spawn(repeat(), name="changes")

    with suppress(NotReached):  # a change may let it commit
        await stage.append(leader, writes, *groups, first=send_once)
    await outcomes(stage, *sent)
    has_led = any(poll.role == "leader" and poll.sent > sent_ns + ARRIVAL_NS for poll in stage.since(sent_ns, leader))
    await stage.observer.refresh(leader)
    longest = max(stage.since(began_ns, leader)[::-1], key=lambda poll: (poll.end, -poll.term))
    # A request with an unknown outcome may have arrived after the step-down.
    has_arrived = (
        any(each.is_ok for each in sent)
        or stage[leader].role == "leader"
        or longest.members != before.members
        or longest.uncommitted > stage.requests.writes_sent - earlier_writes
    )
    if all(each.is_refused for each in sent) or not has_arrived or (len(sent) > 1 and not has_led):
        raise LostRace(f"{leader} refused the change, or may have stepped down before it arrived")
    return longest


async def stop_removed(stage: Stage, node: str) -> None:
    stage.observer.absent.add(node)
    if node not in (members := requests_of(stage)).stopped:
        await members.stop(node)
        stage.observer.stopped.add(node)
        stage.say(f"stop {node}{', and delete its data' if members.rejoins_empty else ''}")


async def start(stage: Stage, node: str) -> bool:
    """Returns True if the node then reports its status. One that is no member may exit instead."""
    if node in stage.observer.stopped:
        stage.say(f"start {node}")
    await requests_of(stage).start(node)
    stage.observer.stopped.discard(node)
    with suppress(TimedOut):
        is_member = any(node in (stage[each].members or ()) for each in stage.members)
        await stage.observer.refresh(node, seconds=stage.recovery_s if is_member else max(2, 4 * stage.election_s))
        return True
    return False


async def remove(stage: Stage, node: str, *among: str) -> None:
    await requests_of(stage).allow_removal(node)
    stage.observer.absent.add(node)
    await change(stage, ChangeKind.REMOVE, node, *among)
    await stop_removed(stage, node)


async def add(stage: Stage, node: str, kind: ChangeKind = ChangeKind.ADD) -> None:
    """Some systems add only a node that runs, and others start only one that has been added."""
    if not requests_of(stage).rejoins_empty:
        await start(stage, node)
    try:
        await change(stage, kind, node, tries=1)
    except NotReached:
        await start(stage, node)
        await change(stage, kind, node)
    await rejoin(stage, node)


async def rejoin(stage: Stage, node: str) -> None:
    """Starts a node that has been added. It may ask any member for the configuration, so all must have that."""
    await stage.within(stage.observer.limit_s, lambda: all(node in (stage[it].members or ()) for it in stage.members))
    if not await start(stage, node):
        raise NotReached(f"{node} had been added, but did not respond")
    goal = max(stage[each].reached for each in stage.members)
    if not await stage.within(4 * stage.election_s, lambda: stage[node].reached >= goal):
        await start(stage, node)  # it may have exited at the entry of its removal
    stage.observer.absent.discard(node)
    await settle(stage)


async def with_learner(stage: Stage) -> tuple[str, list[str], str]:
    """Makes one follower a learner that has caught up. Returns the leader, the other voters, and the learner."""
    await remove(stage, learner := stage.others(await stage.commit())[0])
    await add(stage, learner, ChangeKind.ADD_LEARNER)
    leader = await stage.elect()
    await stage.equal_logs()
    if not shows(stage[leader], learner, Standing.LEARNER):
        raise Unsupported(f"needs a learner that stays one, but {leader} promoted {learner} by itself")
    return leader, stage.others(leader, learner), learner


# What must follow


async def serve_among(stage: Stage, nodes: Nodes, rule: str, why: str) -> str:
    """Requires a write of whichever of these nodes claims to lead, in any term, and returns that node."""
    began_ns = rose_ns = stage.now()
    first = highest = max(stage[node].term for node in nodes)
    key, limit_ns, failed = stage.requests.new_key(), stage.recovery_s * 1e9, 0
    while not stage.is_overdue(rose_ns if failed < MAX_FAILED_ELECTIONS else began_ns, stage.recovery_s):
        for leader in [node for node in nodes if stage[node].role == "leader"]:
            if await stage.responses(leader, [stage.requests.write(leader, key)]):
                stage.progress.add(rule)
                stage.say(f"{leader} commits a write in term {stage[leader].term}")
                return leader
        if stage.now() > began_ns + WAKE_UP_S * 1e9 and all(stage[node].role != "leader" for node in nodes):
            stage.wake_up(nodes, key)
        if stage.now() > began_ns + MAX_LIMITS * limit_ns:
            raise NotReached(f"{join_and(sorted(nodes))} were still holding elections", is_final=True)
        await stage.sleep(2 * RETRY_S)
        if (term := max(stage[node].term for node in nodes)) > highest:
            highest, rose_ns = term, stage.now()
            newest = max((stage[node] for node in nodes), key=lambda poll: (poll.log_end, poll.term))
            failed += newest.term == term or not campaigns(newest)
    if 2 * sum(stage[node].polled > began_ns for node in nodes) <= len(stage.nodes):
        raise NotReached(f"too few of {join_and(sorted(nodes))} responded")  # one that could not join may be needed
    text = f"{why}, but {join_and(sorted(nodes))} acknowledged no write for {(stage.now() - began_ns) / 1e9:.0f} s"
    text += f", from term {first} to term {highest}" if highest > first else ""
    raise Stalled(Stall(rule, nodes[0], began_ns, stage.now(), text))


async def _find_members(stage: Stage) -> str:
    """Heals all faults, and stops the nodes that a change has removed. Returns the leader."""
    members = requests_of(stage)
    await outcomes(stage, *members.changes)
    await stage.heal()
    await stage.wait_for_tcp()
    leader = await _resolve(stage) if members.changes else await stage.elect()
    members.changes.clear()
    for node in [each for each in members.removable if shows(stage[leader], each, Standing.OUT)]:
        await stop_removed(stage, node)
    return leader


async def _resolve(stage: Stage) -> str:
    """Returns a leader whose configuration is committed. A removed node may be in a later term.

    Some libraries stay in a joint configuration after a failover, until the change is requested again."""
    members, began_ns = requests_of(stage), stage.now()
    running = [node for node in stage.nodes if node not in members.stopped]
    while stage.now() < began_ns + 2 * stage.recovery_s * 1e9:
        leader = await serve_among(stage, running, RECOVERS, "all faults had ended")
        with suppress(TimedOut):  # it may have removed itself
            await stage.observer.refresh(leader, seconds=1)
            poll = stage[leader]
            if poll.members and leader in poll.members and not (poll.members.outgoing or poll.uncommitted):
                return leader
            if poll.members and poll.members.outgoing and stage.now() > began_ns + 2 * stage.election_s * 1e9:
                differing = {*poll.members.voters} ^ {*poll.members.outgoing}
                if last := next((each for each in members.changes[::-1] if each.node in differing), None):
                    await outcomes(stage, send(stage, leader, last.kind, last.node))
        await stage.sleep(2 * RETRY_S)
    raise NotReached("no leader completed the change")


async def agree(stage: Stage) -> list[Poll]:
    """Heals all faults, and returns a poll of each member once all have a later write and the same configuration."""
    await _find_members(stage)
    await stage.observer.refresh()
    committed = max(poll.reached for poll in stage.observer.polls if poll.node in stage.members)
    await settle(stage)
    await stage.within(LAG_NS / 1e9, lambda: all(stage[node].reached > committed for node in stage.members))

    def is_agreed() -> bool:
        used = {stage[node].members for node in stage.members} - {None}
        expected = {*stage.members}
        return len(used) == 1 and all(not it.outgoing and {*it.voters, *it.learners} == expected for it in used if it)

    if not await stage.within(AGREEMENT_S, is_agreed):
        used = join_and([f"{node} used {stage[node].members}" for node in stage.members if stage[node].members])
        raise Suspicious(f"after the changes {used}", AGREES)
    stage.say(f"all members use {stage[await stage.elect()].members}")
    return [stage[node] for node in stage.members]


async def _restore(stage: Stage) -> None:
    """Makes every node a voter again. Raises NotHealed if that fails."""
    for remaining in reversed(range(3)):
        try:
            leader = await _find_members(stage)
            for node in [*requests_of(stage).removable]:
                if shows(stage[leader], node, Standing.OUT):
                    await add(stage, node)
                elif node in stage.observer.absent:
                    await rejoin(stage, node)
                if shows(stage[leader := await stage.elect()], node, Standing.LEARNER):
                    leader = await change(stage, _promotion(stage), node)
            await stage.wait(lambda: _all_vote(stage), "no leader had all nodes as voters")
            await requests_of(stage).finish()
            return
        except NotReached as reason:
            if not remaining:
                raise NotHealed(f"the members could not be restored: {reason}") from None


def _promotion(stage: Stage) -> ChangeKind:
    return ChangeKind.PROMOTE if ChangeKind.PROMOTE in requests_of(stage).membership.change_kinds else ChangeKind.ADD
