"""Reads while the voters change, and with them the responses that confirm a read (dissertation, 4.2.2 and 6.4)."""

from __future__ import annotations

from itertools import product
from typing import Final

from raftstorm.scenarios import NotReached, Stage, Unsupported, Witness, names, scenario

DELAYS: Final = {"elections": (1.5, 2.5, 2)}


async def _shrink_to_pair(stage: Stage) -> None:
    while len(stage.members) > 2:
        leader = await stage.commit()
        await stage.remove(stage.others(leader)[0])


@scenario("Leadership check before reads", needs=["member changes", "packets", "reads"], tries=DELAYS)
async def removed_leader_is_read(stage: Stage, elections: float) -> Witness:
    """A leader that is removing itself gets reads, after the remaining voters have elected another and committed."""
    return await _read_during_own_removal(stage, elections)


@scenario("Leadership check before reads", needs=["member changes", "lone voter", "packets", "reads"], tries=DELAYS)
async def leader_leaves_last_voter(stage: Stage, elections: float) -> Witness:
    """A leader gets reads while it removes itself, after the only other voter has elected itself and committed."""
    await _shrink_to_pair(stage)
    return await _read_during_own_removal(stage, elections)


async def _read_during_own_removal(stage: Stage, elections: float) -> Witness:
    key = stage.new_key()
    old_leader = await stage.commit(key=key)
    voters = stage.others(old_leader)
    await stage.allow_removal(old_leader)
    await stage.connect_clients(old_leader, 2)
    before = stage[old_leader]
    delay_s = await stage.delay_gradually(voters, [old_leader], elections)
    if not stage[old_leader].is_leader:
        reason = f"{old_leader} lost its leadership while its responses were delayed"
        raise NotReached(reason, is_final=True, may_be_chance=True)
    removal = stage.ask_to_remove(old_leader, old_leader)
    stage.count_as_removed(old_leader)

    def is_known() -> bool:
        return removal.is_refused or all(stage[node].has_removed(old_leader) for node in voters)

    await stage.wait(is_known, f"{names(voters)} did not learn of the removal", stage.step_s + 2 * delay_s)
    if removal.is_refused:
        advice = "Nothing needs to change if the server lets no leader remove itself."
        reason = f"{old_leader} refused to remove itself ({removal.error})"
        raise NotReached(reason, is_final=True, may_be_chance=True, advice=advice)
    async with stage.cutting(voters, one_way=product(voters, [old_leader])):
        successor = await stage.commit(*voters, key=key)
        reads = stage.read_strongly(old_leader, key)
        await stage.glance()
        is_polled = await stage.responds(old_leader, stage.election_s)
        asked = stage[old_leader]
    await stage.finish(reads, delay_s)

    if not (is_polled and asked.is_leader and asked.term == before.term):
        because = f"{old_leader} no longer led when {successor} had changed the value"
        raise Unsupported("a removed leader that outlasts the next election", because=because, may_be_chance=True)
    text = f"{old_leader} got reads as the leader of term {before.term} during its own removal"
    return Witness(successor, f"{text}, after {successor} had changed the value", [before, stage[successor], asked])


@scenario("Request liveness", needs=["member changes", "lone voter", "reads"])
async def last_voter_is_read(stage: Stage) -> Witness:
    """A leader gets reads while its last follower is removed, and afterwards, when nobody can confirm them."""
    await _shrink_to_pair(stage)
    key = stage.new_key()
    leader = await stage.commit(key=key)
    [follower] = stage.others(leader)
    before = stage[leader]
    with stage.reading(leader, key) as reads:
        await stage.sleep(stage.election_s / 4)
        await stage.remove(follower)
        began = stage.now()
        modes = {read.mode for read in reads}

        def has_served() -> bool:
            return modes == {read.mode for read in reads if read.is_ok and read.sent > began}

        while not await stage.within(stage.election_s, has_served):
            if not stage[leader].is_leader or stage[leader].term != before.term:
                raise NotReached(f"{leader} lost its leadership before it had served a read")
            if stage.is_overdue(began, stage.recovery_s):
                text = f"{leader} led as the only voter, but its reads failed for {stage.recovery_s:g} s"
                stage.report_stall("Request liveness", leader, began, text)
    text = f"{leader} got reads while it removed {follower}, and served later ones as the only voter"
    return Witness(leader, text, [before, stage[leader]])
