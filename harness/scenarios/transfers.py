"""Transfers of the leadership that can succeed (dissertation, 3.10). interruptions.py has one that cannot."""

from __future__ import annotations

from raftstorm.checkers.events import EventType
from raftstorm.checkers.raft.polled_invariants import ABANDONS_TRANSFER
from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios.faults import KILL, PACKETS, PAUSE
from raftstorm.harness.scenarios.observer import NotReached, Unsupported
from raftstorm.harness.scenarios.progress import serve, writing
from raftstorm.harness.scenarios.scenario import Witness, situation
from raftstorm.harness.scenarios.stage import READS, TRANSFER, Stage


async def _hand_over(stage: Stage, old: str, target: str, errors: list[str]) -> tuple[Poll, Poll]:
    """Waits for a transfer, and asks the old leader for the new one's first write. Returns a poll of each."""
    term = stage[old].term
    await stage.within(stage.observer.limit_s, lambda: stage[target].role == "leader" or stage[old].term > term)
    if not await stage.within(stage.election_s, lambda: stage[target].role == "leader"):
        if errors and all(errors):
            raise Unsupported(f"needs a transfer_leadership() that works: a transfer to {target} failed ({errors[-1]})")
        raise NotReached(f"{old} did not hand over to {target}", is_final=stage[old].term == term)
    if not await stage.responses(target, [stage.requests.write(target, key := stage.requests.new_key())]):
        raise NotReached(f"{target} acknowledged no write after the transfer")
    reads = stage.requests.read_strongly(old, key) or [stage.requests.read(old, key)]
    await stage.observer.refresh(old)
    polls = stage[old], stage[target]
    stage.say(f"{target} leads term {polls[1].term}, and writes {key}. Send {old} a read of it")
    await stage.within(stage.election_s, lambda: all(read.done() for read in reads))
    return polls


@situation("failures-are-definite", needs=(TRANSFER, PACKETS, READS))
async def transfer_during_writes(stage: Stage) -> Witness:
    """A transfer begins while a write is uncommitted, and further writes keep coming."""
    target, *_ = rest = stage.others(old := await stage.elect())
    await stage.delay(rest, [old])
    with writing(stage, together=False) as writes:
        await stage.wait(lambda: any(each.is_ok for each in writes[:-1]), f"{old} acknowledged no write")
        await stage.sleep(stage.delay_s(0.05))
        before, was_pending = stage[old], not writes[-1].done()
        with stage.transferring(old, target) as errors:
            polls = await _hand_over(stage, old, target, errors)
    if not was_pending:
        raise NotReached("no write was pending when the transfer began")
    failed = sum(bool(each.completion and each.completion.type is EventType.FAIL) for each in writes)
    text = f"{old} handed over to {target} during {len(writes)} writes, and no refused one ({failed}) took effect"
    return Witness(target, text, [before, *polls], writes)


@situation("reads-see-what-is-committed", needs=(TRANSFER, PACKETS, READS))
async def read_after_transfer(stage: Stage) -> Witness:
    """The old leader gets a read of the new one's write, before it has heard of the new term (dissertation, 6.4.1)."""
    target, *_ = rest = stage.others(old := await stage.elect())
    for node in (old, target):
        await stage.connect_clients(node, len(stage.requests.strong_modes))
    # The delay uses up as much of the lease, so it is long only once the old leader has heard of the new term too soon.
    await stage.delay(rest, [old], share=0.6 if stage.attempt else 0.3)
    with stage.transferring(old, target) as errors:
        asked, new = await _hand_over(stage, old, target, errors)
    if asked.term >= new.term:
        raise NotReached(f"{old} knew of term {new.term} before it got the read")
    text = f"{old} got a read in term {asked.term}, after it had handed over and {target} had changed the value"
    return Witness(target, text, [asked, new], may_be_luck=True)  # a lease may just have run out


@situation("leaders-are-complete", needs=(TRANSFER, KILL))
async def transfer_to_lagging_node(stage: Stage) -> Witness:
    """The target of a transfer comes back without the last hundred entries."""
    down = await stage.kill(target := stage.others(await stage.elect())[0])
    old = await stage.commit(*stage.others(target), count=stage.rng.randint(70, 110))
    before, missing = stage[old], stage[old].reached - stage[target].end
    with stage.transferring(old, target) as errors:
        await stage.undo(down)
        polls = await _hand_over(stage, old, target, errors)
    text = f"{old} was asked to hand over to {target}, which lacked {missing} entries, and that node then led with them"
    return Witness(target, text, [before, *polls])


@situation(ABANDONS_TRANSFER, needs=(TRANSFER, PAUSE))
async def transfer_to_stalled_node(stage: Stage) -> Witness:
    """The target has the whole log, but does not react. It wakes up after the leader has gone on."""
    rest = stage.others(target := stage.others(await stage.elect())[0])
    await stage.equal_logs()
    await stage.glance()
    pause, before = await stage.pause(target), stage[await stage.elect(*rest)]
    with stage.transferring(before.node, target):
        await stage.sleep(stage.election_s / 2)
    await serve(stage, await stage.elect(*rest), ABANDONS_TRANSFER)
    await stage.undo(pause)
    await stage.look()
    old = await stage.commit()
    with stage.transferring(old, successor := stage.others(old)[0]) as errors:  # this shows that requests arrive
        polls = await _hand_over(stage, old, successor, errors)
    text = f"{before.node} was asked to hand over to {target}, which was paused, and writes resumed without that node"
    return Witness(successor, text, [before, *polls])
