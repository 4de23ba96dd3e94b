"""Transfers of the leadership that succeed, and some that cannot: section 3.10 of Ongaro's dissertation."""

from __future__ import annotations

from typing import Final

from raftstorm.scenarios import NotReached, Poll, Stage, Unsupported, Witness, scenario

INTERRUPTED_TRANSFERS: Final = 8
"""What a step-down leaves of a transfer often depends on a race between threads."""


async def _hand_over(stage: Stage, old_leader: str, target: str, errors: list[str]) -> tuple[Poll, Poll]:
    """Waits for a transfer, and asks the old leader for the new one's first write. Returns a status of each."""
    term = stage[old_leader].term
    await stage.within(stage.step_s, lambda: stage[target].is_leader or stage[old_leader].term > term)
    if not await stage.within(stage.election_s, lambda: stage[target].is_leader):
        _require_working_method(target, errors)
        raise NotReached(f"{old_leader} did not hand over to {target}", is_final=stage[old_leader].term == term)
    key = stage.new_key()
    await stage.overwrite(target, key)
    reads = stage.read_strongly(old_leader, key)
    await stage.refresh(old_leader)
    asked = stage[old_leader]
    leading = stage[target]
    await stage.finish(reads, stage.election_s)
    return asked, leading


def _require_working_method(target: str, errors: list[str]) -> None:
    if errors and all(errors):
        reason = f"a transfer to {target} failed ({errors[-1]})"
        remedy = "Check that method of your client. After a timeout, play it again on an idle machine."
        raise Unsupported("a transfer_leadership() that works", remedy, because=reason)


@scenario("Definite failures", needs=["transfer", "packets", "reads"])
async def transfer_during_writes(stage: Stage) -> Witness:
    """A transfer begins while a write is uncommitted, and further writes keep coming."""
    old_leader = await stage.elect()
    followers = stage.others(old_leader)
    target = followers[0]
    await stage.delay(followers, [old_leader])
    with stage.writing(one_key=False) as writes:
        await stage.wait(lambda: any(write.is_ok for write in writes[:-1]), f"{old_leader} acknowledged no write")
        await stage.sleep(stage.delay_s(0.05))
        before = stage[old_leader]
        was_pending = not writes[-1].done()
        with stage.transferring(old_leader, target) as errors:
            asked, leading = await _hand_over(stage, old_leader, target, errors)

    if not was_pending:
        raise NotReached("no write was pending when the transfer began")
    refused = sum(write.is_refused for write in writes)
    text = f"{old_leader} handed over to {target} during {len(writes)} writes"
    return Witness(target, f"{text}, and no refused one ({refused}) took effect", [before, asked, leading])


@scenario("Read freshness", needs=["transfer", "packets", "reads"], tries={"share": (0.3, 0.6, 0.6)})
async def read_after_transfer(stage: Stage, share: float) -> Witness:
    """The old leader gets a read of the new one's write, before it has heard of the new term (6.4.1)."""
    old_leader = await stage.elect()
    followers = stage.others(old_leader)
    target = followers[0]
    await stage.connect_clients(old_leader, 2)
    await stage.connect_clients(target, 2)
    # The delay uses up as much of the lease, so it is long only once the old leader has heard of the new term too soon.
    await stage.delay(followers, [old_leader], share)
    with stage.transferring(old_leader, target) as errors:
        asked, leading = await _hand_over(stage, old_leader, target, errors)

    if asked.term >= leading.term:
        raise NotReached(f"{old_leader} knew of term {leading.term} before it got the read")
    text = f"{old_leader} got a read in term {asked.term}, after it had handed over and {target} had changed the value"
    return Witness(target, text, [asked, leading], may_be_luck=True)  # a lease may just have run out


@scenario("Leader completeness", needs=["transfer", "kill"])
async def transfer_to_lagging_node(stage: Stage) -> Witness:
    """The target of a transfer comes back without the last hundred entries."""
    old_leader = await stage.elect()
    target = stage.others(old_leader)[0]
    down = await stage.kill(target)
    count = stage.rng.randint(70, 110)
    old_leader = await stage.commit(*stage.others(target), count=count)
    before = stage[old_leader]
    with stage.transferring(old_leader, target) as errors:
        await stage.undo(down)
        asked, leading = await _hand_over(stage, old_leader, target, errors)
    text = f"{old_leader} was asked to hand over to {target}, which was down and had missed {count} writes"
    return Witness(target, f"{text}, and that node later led with them", [before, asked, leading])


@scenario("Leadership transfer timeout", needs=["transfer", "pause"])
async def transfer_to_stalled_node(stage: Stage) -> Witness:
    """The target has the whole log, but does not react. It wakes up after the leader has gone on."""
    leader = await stage.elect()
    target = stage.others(leader)[0]
    majority = stage.others(target)
    await stage.equal_logs()
    await stage.glance()
    pause = await stage.pause(target)
    leader = await stage.elect(*majority)
    before = stage[leader]
    with stage.transferring(leader, target):
        await stage.sleep(stage.election_s / 2)
    leader = await stage.elect(*majority)
    await stage.serve(leader, "Leadership transfer timeout")
    await stage.undo(pause)
    await stage.look()

    # Only a transfer that works shows that the requests arrive.
    leader = await stage.commit()
    successor = stage.others(leader)[0]
    with stage.transferring(leader, successor) as errors:
        asked, leading = await _hand_over(stage, leader, successor, errors)
    text = f"{before.node} was asked to hand over to {target}, which was paused, and writes resumed without that node"
    return Witness(successor, text, [before, asked, leading])


@scenario("Leadership transfer timeout", needs=["transfer"])
async def transfer_loses_leader(stage: Stage) -> Witness:
    """A leader tries to hand over to a node that it cannot reach, steps down, and leads again."""
    # Only a transfer that works shows that the requests arrive.
    leader = await stage.elect()
    successor = stage.others(leader)[0]
    with stage.transferring(leader, successor) as errors:
        has_worked = await stage.within(4 * stage.election_s, lambda: stage[successor].is_leader)
    if not has_worked:
        _require_working_method(successor, errors)

    leader = await stage.elect()
    near, far = stage.halves(leader)
    first = stage[leader]
    await stage.connect([leader, *near])
    with stage.transferring(leader, far[0]):
        await stage.sleep(stage.election_s / 2)
    for _ in range(INTERRUPTED_TRANSFERS):
        await _serve_as_leader(stage, leader, near)
        with stage.transferring(leader, far[0]):
            await stage.sleep(stage.rng.uniform(1, 3) * stage.election_s)  # a request may time out, and be repeated
            await _end_term(stage, leader)
        near, far = far, near  # they lack the last write, so the same node usually wins
        await stage.connect([leader, *near])
    await _serve_as_leader(stage, leader, near)

    if not has_worked:
        advice = "Check that transfer_leadership() reaches the server, and names the target as it expects."
        raise NotReached(f"a transfer to the connected node {successor} had no effect", is_final=True, advice=advice)
    last = stage[leader]
    stage.require(last.is_leader and last.term > first.term, f"{leader} did not step down and lead again")
    text = f"{leader} was asked to hand over to a node that was cut off, lost its majority, and led again"
    return Witness(leader, f"{text}, {INTERRUPTED_TRANSFERS} times", [first, last])


async def _end_term(stage: Stage, leader: str) -> None:
    await stage.connect()
    if stage.has_pre_vote and not await stage.steps_down(leader):  # a restart would make it forget the transfer
        followers = stage.others(leader)
        await stage.connect(followers)
        await stage.elect(*followers)
    else:
        await stage.depose(leader)


async def _serve_as_leader(stage: Stage, node: str, voters: list[str]) -> None:
    winner = await stage.elect(node, *voters)
    if winner != node:
        await stage.settle()
        await stage.lead(node)
        await stage.connect([node, *voters])
    await stage.serve(node, "Leadership transfer timeout")
