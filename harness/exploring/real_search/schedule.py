"""Writes the faults of one run as a schedule that waits for the cluster.

A fault begins when the cluster serves, and most end once the remaining nodes have committed writes that the absent ones
must fetch. A run consists of rounds: faults that spare the service, until enough time has passed to afford a stall, and
then one that may stall the cluster. What a replica has got wrong often shows only once it leads, so the last round ends
with a failover or a crash of all nodes, and the final reads go to the new leader.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import takewhile
from math import inf
from random import Random
from typing import Final

from raftstorm.harness.exploring.real_search.reach import CRASH, CUT, FREEZE, MEMBERSHIP
from raftstorm.harness.exploring.real_search.rewards import MAX_STALLED_SHARE, Rewards
from raftstorm.harness.exploring.real_search.space import Move, follower_details
from raftstorm.harness.exploring.real_search.timing import CALIBRATION_S, Timing
from raftstorm.harness.exploring.real_search.triggers import Steps, TriggerChooser
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.schedule import Condition
from raftstorm.harness.nemesis.trigger import FAULT as TRIGGER
from raftstorm.harness.schedules import Script, ScriptedFault

TICK_S: Final = 0.05
"""The time between two entries that only have to keep their order."""
START_S: Final = 0.5
MISSED_WRITES: Final = 80
"""An absent node should fall this far behind, to pass a lowered snapshot threshold."""
SERVED_WRITES: Final = 20
"""After this many, the cluster serves again."""
MAX_WRITING_S: Final = 1.5
LEADER_PROBABILITY: Final = 0.6
"""Of the faults that may stall the cluster."""
RESTART_ODDS_S: Final = 0.8
"""Divided by the failover time, the chance that a run with crashes ends with one of all nodes. The clients then meet
servers that are still recovering their state."""
OUTAGE_PROBABILITY: Final = 0.85
SHORT_PROBABILITY: Final = 0.2
OVERLAP_PROBABILITY: Final = 0.1
REPEAT_PROBABILITY: Final = 0.3
"""A race that one fault seldom wins may need a burst of them."""
RECOVERY_PROBABILITY: Final = 0.7
"""Of the triggers, those that are armed only for the recovery from an outage. The others may cost the quorum."""
CRASH_POINT_PROBABILITY: Final = 0.6
TOLERATED_DEBT_S: Final = 4.0
"""If earlier runs have stalled this much longer than they should, the next makes up for the rest before it stalls."""
DEBT_STRETCH: Final = 4
"""It may be this many times as long as usual."""
ARMING_S: Final = 0.3
LASTING_ACTIONS: Final = ("pause", "isolate", "stall", "hold")
"""These need an election behind the node's back. The others have done their harm at once."""


def calibration_script(moves: Sequence[Move], outage_s: float) -> tuple[Script, float]:
    """Returns a schedule that takes the leader away until it is replaced, if some fault can, and its time limit."""
    outages = [move for move in moves if move.takes_leader]
    if not outages:
        return Script(), 2.0
    # A partition needs no restart, but some systems fail over only when the leader's process is gone.
    order = (CUT, CRASH, FREEZE) if outage_s == CALIBRATION_S[0] else (CRASH, CUT, FREEZE)
    move = min(outages, key=lambda move: order.index(move.cause or ""))
    fault = replace(
        ScriptedFault(2.0, 2.0 + TICK_S, move.kind, move.variant),
        begin_when=Condition(SERVED_WRITES, timeout_s=5.0),
        end_when=Condition(SERVED_WRITES, new_leader=True, timeout_s=outage_s),
    )
    return Script((fault,)), outage_s + 10.0


class ScheduleWriter:
    """Writes the schedule of one run, which should take about `length_s`.

    `interval_s` is the user's mean time between two faults. A `patient` run also has long outages, so that timers
    expire on a node that has not noticed its absence."""

    def __init__(
        self,
        moves: Sequence[Move],
        rewards: Rewards,
        timing: Timing,
        rng: Random,
        *,
        length_s: float,
        interval_s: float | None,
        patient: bool = False,
    ) -> None:
        self._moves, self._rewards, self._timing, self._rng = moves, rewards, timing, rng
        self._length_s, self._interval_s, self._patient = length_s, interval_s, patient
        self._triggers: TriggerChooser | None = None
        self._crash_points = False
        self._stalled_share = timing.stalled_share(length_s)
        self._episodes: list[list[ScriptedFault]] = []
        self._previous: Move | None = None
        self._follower = 1
        """The one that this round takes away. Taking another before it has caught up would stall the cluster."""
        self._clock_s = START_S
        """The schedule's own time, which leaves out the waits."""
        self.expected_s = 0.0
        """How long the faults so far should take, with their waits."""
        self._credit_s = min(0.0, timing.surplus_s + TOLERATED_DEBT_S)
        """How much longer the cluster may be expected to stall."""

    def arm(self, triggers: TriggerChooser, *, crash_points: bool) -> None:
        self._triggers, self._crash_points = triggers, crash_points

    def write(self, staged: Sequence[Move], limit_s: float = inf) -> Script:
        """Every other fault is the next of `staged`, until all of those have had their turn."""
        for move in staged:
            self._add(move)
            if self._moves:
                self._add(self._choose(self._prefer_outages(self._moves)))
        round_s = max(self._timing.failover_s / self._stalled_share, self._interval_s or 0.0)
        is_last = not self._moves
        while not is_last:
            is_last = self.expected_s + 1.5 * round_s > self._length_s
            self._add_round(is_last=is_last)
        fitting = takewhile(lambda episode: _until_s(episode) <= limit_s, self._episodes)
        return Script(tuple(fault for episode in fitting for fault in episode))

    def _add_round(self, *, is_last: bool) -> None:
        self._follower = self._rng.randint(1, max(1, self._timing.followers))
        sparing = [move for move in self._moves if not move.may_stall]
        stalling = [move for move in self._moves if move.may_stall] or sparing
        if failovers := [move for move in stalling if move.takes_leader]:
            stalling = failovers if is_last or self._rng.random() < LEADER_PROBABILITY else stalling
        restarts = [move for move in self._moves if move.cause == CRASH and move.variant == "all"]
        if is_last and restarts and self._rng.random() * self._timing.failover_s < RESTART_ODDS_S:
            stalling = restarts
        last = self._choose(self._prefer_outages(stalling))
        stall_s = self._rewards.cost(last).stalled_s
        longest_s = self._length_s * (DEBT_STRETCH if self._timing.surplus_s < -TOLERATED_DEBT_S else 1)
        while sparing and self._credit_s < stall_s and self.expected_s < longest_s:
            self._add(self._choose(self._prefer_outages(sparing)))
        if is_last and last.takes_leader:
            self._add_plain_failover(last)
        elif is_last and last in restarts:
            self._episodes.append([replace(self._fault(last, self._clock_s), begin_when=self._whole())])
        else:
            self._add(last)

    def _add(self, move: Move) -> None:
        cost = self._rewards.cost(move, armed=self._triggers is not None)
        rest_s = self._rest_s(cost.seconds)
        self._episodes.append(self._episode(move, self._clock_s + rest_s))
        self._clock_s = _until_s(self._episodes[-1]) + TICK_S
        self.expected_s += rest_s + cost.seconds
        # What triggers stall is left to the waits, or a run could not afford any fault beside them.
        self._credit_s += self._stalled_share * (rest_s + cost.seconds) - self._rewards.cost(move).stalled_s
        if self._credit_s < 0 and move.may_stall:  # the next fault waits until that is made up for
            self.expected_s -= self._credit_s / self._stalled_share
            self._credit_s = 0.0
        self._previous = move

    def _add_plain_failover(self, move: Move) -> None:
        """Nothing disturbs this outage, so it also measures the failover under this run's settings. It does not wait
        until it is affordable: the next run can make up for it, and has faults meanwhile."""
        outage = self._scripted(move, self._clock_s, max(2 * TICK_S, move.traits.min_duration_s))
        if self._patient:
            outage = replace(outage, until_s=round(outage.until_s + self._long_outage_s(), 3))
        effect = replace(self._effect(move), timeout_s=self._timing.timeout_s)  # or only quick ones would be measured
        self._episodes.append([replace(outage, begin_when=self._whole(), end_when=effect)])

    def _prefer_outages(self, moves: Sequence[Move]) -> Sequence[Move]:
        """A fault that takes no node away does most harm during an outage, so it comes on its own less often."""
        outages = [move for move in moves if move.cause is not None]
        return outages if outages and self._rng.random() < OUTAGE_PROBABILITY else moves

    def _choose(self, moves: Sequence[Move]) -> Move:
        previous = self._previous
        if previous is None or not previous.takes_leader:
            moves = [move for move in moves if not move.needs_deposed_leader] or moves
        if previous is not None and previous in moves and self._rng.random() < REPEAT_PROBABILITY:
            moves = [previous]
        [move] = self._rng.choices(moves, [self._rewards.promise(move) for move in moves])
        self._rewards.plan(move)
        return move

    def _rest_s(self, cost_s: float) -> float:
        if self._interval_s is None:
            return 0.0
        return max(0.0, self._interval_s * self._rng.uniform(0.5, 1.5) - cost_s)

    def _whole(self) -> Condition:
        return Condition(self._writes(SERVED_WRITES), all_nodes=True, timeout_s=self._timing.timeout_s)

    def _ready(self, move: Move) -> Condition:
        """Returns what a fault waits for before it begins. The user's interval overrides the limit on stalls."""
        if self._interval_s is not None:
            return self._whole()
        limit = self._stalled_share + (0 if move.may_stall else MAX_STALLED_SHARE)
        return replace(self._whole(), served_share=round(1 - limit, 3))

    def _episode(self, move: Move, at_s: float) -> list[ScriptedFault]:
        """Returns a fault, with a trigger that is armed until the cluster is whole, or perhaps a second fault."""
        ready = self._ready(move)
        for_recovery = move.cause is not None and self._rng.random() < RECOVERY_PROBABILITY
        steps = self._trigger_steps(move, for_recovery=for_recovery)
        if not steps:
            return self._with_overlap(replace(self._fault(move, at_s), begin_when=ready), move)
        if for_recovery:
            fault = replace(self._fault(move, at_s), begin_when=ready)
            # The trigger waits for the outage's effect in the fault's place, and is armed just before the healing.
            armed_s, armed_when = fault.until_s, replace(fault.end_when or Condition(), new_leader=False)
            fault = replace(fault, until_s=round(fault.until_s + ARMING_S, 3), end_when=None)
        else:
            armed_s, armed_when = round(at_s, 3), ready
            fault = self._fault(move, at_s + ARMING_S)
        details = {STEPS: steps, "optional": True}
        trigger = ScriptedFault(armed_s, round(fault.until_s + TICK_S, 3), TRIGGER.name, exact=details)
        trigger = replace(trigger, begin_when=armed_when, end_when=self._whole())
        return sorted([fault, trigger], key=lambda each: each.at_s)

    def _with_overlap(self, fault: ScriptedFault, move: Move) -> list[ScriptedFault]:
        """Perhaps adds a second fault, and more often if there is one that does not take another node away."""
        partners = [each for each in self._moves if not each.may_stall and None in (each.cause, move.cause)]
        if self._rng.random() > OVERLAP_PROBABILITY * (2 if partners else 1):
            return [fault]
        second = self._choose(partners or self._moves)
        if second.cause and move.cause and MEMBERSHIP in (second.cause, move.cause):  # such a change needs the quorum
            return [fault]
        if second.cause and move.cause:  # two outages may leave no quorum, so neither can wait for writes
            fault = replace(fault, until_s=round(fault.until_s + self._timing.failover_s, 3), end_when=Condition())
        overlap = self._scripted(second, fault.at_s + TICK_S, fault.until_s - fault.at_s)
        return [fault, replace(overlap, begin_when=Condition())]

    def _fault(self, move: Move, at_s: float) -> ScriptedFault:
        rng, failover_s = self._rng, self._timing.failover_s
        is_outage = move.cause not in (None, MEMBERSHIP) and not move.traits.long
        effect = Condition()
        if move.traits.brief or (is_outage and move.may_stall and rng.random() < SHORT_PROBABILITY):
            duration_s = 2 * TICK_S + failover_s * rng.uniform(0.0, 0.5 if move.traits.brief else 1.2)
        elif is_outage:
            duration_s = 2 * TICK_S + (self._long_outage_s() if self._patient and move.may_stall else 0.0)
            effect = self._effect(move)
        else:
            duration_s = rng.uniform(0.5, 1.5) + failover_s * (2.5 if move.traits.long else 1.0)
        return replace(self._scripted(move, at_s, max(duration_s, move.traits.min_duration_s)), end_when=effect)

    def _long_outage_s(self) -> float:
        return self._rng.choice((0.0, self._timing.failover_s + self._rng.uniform(1.0, 3.0)))

    def _effect(self, move: Move) -> Condition:
        timeout_s = self._timing.effect_s if move.may_stall else 2 * MAX_WRITING_S
        return Condition(self._writes(MISSED_WRITES), move.takes_leader, timeout_s=timeout_s)

    def _writes(self, wanted: int) -> int:
        return max(1, min(wanted, round(self._timing.writes_per_s * MAX_WRITING_S * wanted / MISSED_WRITES)))

    def _trigger_steps(self, move: Move, *, for_recovery: bool) -> Steps:
        if self._triggers is None:
            return []
        if self._crash_points and self._rng.random() < CRASH_POINT_PROBABILITY:
            steps = self._triggers.at_crash_points(for_recovery=for_recovery)
        else:
            steps = self._triggers.at_event(move.cause)
        return [step | {"for": self._action_s(step["do"])} for step in steps]

    def _action_s(self, action: str) -> float:
        if action in LASTING_ACTIONS:
            return round(0.5 + self._timing.failover_s * self._rng.uniform(1.2, 2.0), 3)
        return TICK_S

    def _scripted(self, move: Move, at_s: float, duration_s: float) -> ScriptedFault:
        times_s = round(at_s, 3), round(at_s + duration_s, 3)
        if move.target_key is None:
            return ScriptedFault(*times_s, move.kind, move.variant)
        return ScriptedFault(*times_s, move.kind, exact=follower_details(move.target_key, self._follower))


def _until_s(episode: Sequence[ScriptedFault]) -> float:
    return max(fault.until_s for fault in episode)
