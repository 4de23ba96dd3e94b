"""Writes the faults of one run as a schedule that waits for the cluster.

A fault begins when the cluster serves, and most end once the remaining nodes have committed writes that the absent ones
must fetch. More faults are written than fit into the run, whose time limit cuts them off. Faults that may stall the
cluster come first. While the expected stalls exceed their share, the others fill the time, or the schedule rests.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from random import Random
from typing import Final

from raftstorm.harness.exploring.real_search.reach import CRASH, CUT, FREEZE, MEMBERSHIP
from raftstorm.harness.exploring.real_search.rewards import MAX_STALLED_SHARE, Rewards
from raftstorm.harness.exploring.real_search.space import Move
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
OUTAGE_PROBABILITY: Final = 0.6
SHORT_PROBABILITY: Final = 0.25
OVERLAP_PROBABILITY: Final = 0.2
REPEAT_PROBABILITY: Final = 0.3
"""A race that one fault seldom wins may need a burst of them."""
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
        _scripted(move, 2.0, TICK_S),
        begin_when=Condition(SERVED_WRITES, timeout_s=5.0),
        end_when=Condition(SERVED_WRITES, new_leader=True, timeout_s=outage_s),
    )
    return Script((fault,)), outage_s + 10.0


class ScheduleWriter:
    """Writes the schedule of one run. `interval_s` is the user's mean time between two faults.

    A `patient` run also has long outages, so that timers expire on a node that has not noticed its absence."""

    def __init__(
        self, rewards: Rewards, timing: Timing, rng: Random, *, interval_s: float | None, patient: bool = False
    ) -> None:
        self._rewards, self._timing, self._rng = rewards, timing, rng
        self._interval_s, self._patient = interval_s, patient
        self._triggers: TriggerChooser | None = None
        self._crash_points = False

    def arm(self, triggers: TriggerChooser, *, crash_points: bool) -> None:
        self._triggers, self._crash_points = triggers, crash_points

    def write(self, moves: Sequence[Move], staged: Sequence[Move], length_s: float) -> Script:
        """Every other fault is the next of `staged`, until all of those have had their turn."""
        faults: list[ScriptedFault] = []
        waiting, previous = list(staged), None
        clock_s, elapsed_s = START_S, 0.0
        allowance_s = MAX_STALLED_SHARE * length_s
        credit_s = min(max(self._timing.surplus_s, -allowance_s / 2), allowance_s)
        while waiting or (moves and elapsed_s < 2 * length_s):
            if waiting and (previous not in staged or not moves):
                move = waiting.pop(0)
            else:
                move = self._choose(self._candidates(moves, in_debt=credit_s < 0), previous)
            cost = self._rewards.cost(move, armed=self._triggers is not None)
            rest_s = self._rest_s(cost.seconds, -credit_s if move.may_stall else 0.0)
            episode = [*self._episode(move, moves, clock_s + rest_s)]
            clock_s = max(fault.until_s for fault in episode) + TICK_S
            if clock_s > length_s:
                break
            faults += episode
            elapsed_s += rest_s + cost.seconds
            # What triggers stall is left to later runs, or a run could not afford any fault beside them.
            own_cost = cost._replace(stalled_s=self._rewards.cost(move).stalled_s)
            credit_s += MAX_STALLED_SHARE * rest_s + own_cost.surplus_s
            previous = move
        return Script(tuple(faults))

    def _candidates(self, moves: Sequence[Move], *, in_debt: bool) -> Sequence[Move]:
        """A fault that takes no node away does most harm during an outage, so it comes on its own less often."""
        fitting = [move for move in moves if move.may_stall != in_debt] or moves
        outages = [move for move in fitting if move.cause is not None]
        return outages if outages and self._rng.random() < OUTAGE_PROBABILITY else fitting

    def _choose(self, moves: Sequence[Move], previous: Move | None) -> Move:
        if previous is None or not previous.takes_leader:
            moves = [move for move in moves if not move.needs_deposed_leader] or moves
        if previous is not None and previous in moves and self._rng.random() < REPEAT_PROBABILITY:
            moves = [previous]
        [move] = self._rng.choices(moves, [self._rewards.promise(move) for move in moves])
        self._rewards.plan(move)
        return move

    def _rest_s(self, cost_s: float, debt_s: float) -> float:
        if self._interval_s is not None:
            return max(0.0, self._interval_s * self._rng.uniform(0.5, 1.5) - cost_s)
        return max(0.0, debt_s) / MAX_STALLED_SHARE

    def _episode(self, move: Move, moves: Sequence[Move], at_s: float) -> Iterator[ScriptedFault]:
        """Yields a fault, the triggers that are armed from before it until the cluster is whole, and perhaps a second
        fault that overlaps it."""
        ready = Condition(self._writes(SERVED_WRITES), all_nodes=True, timeout_s=self._timing.timeout_s)
        triggers = self._trigger_steps(move)
        begin_s = at_s + (6 * TICK_S if triggers else 0.0)  # arming takes a moment
        fault = self._fault(move, begin_s)
        faults = self._with_overlap(fault if triggers else replace(fault, begin_when=ready), move, moves)
        until_s = round(max(each.until_s for each in faults) + TICK_S, 3)
        for steps in triggers:
            details = {STEPS: steps, "optional": True}
            yield ScriptedFault(round(at_s, 3), until_s, TRIGGER.name, exact=details, begin_when=ready, end_when=ready)
        yield from faults

    def _with_overlap(self, fault: ScriptedFault, move: Move, moves: Sequence[Move]) -> list[ScriptedFault]:
        """Perhaps adds a second fault, and more often if there is one that does not take another node away."""
        partners = [each for each in moves if not each.may_stall and None in (each.cause, move.cause)]
        if self._rng.random() > OVERLAP_PROBABILITY * (2 if partners else 1):
            return [fault]
        second = self._choose(partners or moves, move)
        if second.cause and move.cause:  # two outages may leave no quorum, so neither can wait for writes
            fault = replace(fault, until_s=round(fault.until_s + self._timing.failover_s, 3), end_when=Condition())
        overlap = _scripted(second, fault.at_s + TICK_S, fault.until_s - fault.at_s)
        return [fault, replace(overlap, begin_when=Condition())]

    def _fault(self, move: Move, at_s: float) -> ScriptedFault:
        rng, failover_s = self._rng, self._timing.failover_s
        is_outage = move.cause not in (None, MEMBERSHIP) and not move.traits.long
        effect = Condition()
        if move.traits.brief or (is_outage and move.may_stall and rng.random() < SHORT_PROBABILITY):
            duration_s = 2 * TICK_S + failover_s * rng.uniform(0.0, 0.5 if move.traits.brief else 1.2)
        elif is_outage:
            duration_s = failover_s + rng.uniform(1.0, 3.0) if self._patient and rng.random() < 0.5 else 2 * TICK_S
            effect = Condition(self._writes(MISSED_WRITES), move.takes_leader, timeout_s=self._timing.effect_s)
        else:
            duration_s = rng.uniform(0.5, 1.5) + failover_s * (2.5 if move.traits.long else 1.0)
        return replace(_scripted(move, at_s, max(duration_s, move.traits.min_duration_s)), end_when=effect)

    def _writes(self, wanted: int) -> int:
        return max(1, min(wanted, round(self._timing.writes_per_s * MAX_WRITING_S * wanted / MISSED_WRITES)))

    def _trigger_steps(self, move: Move) -> list[Steps]:
        if self._triggers is None:
            return []
        if self._crash_points:
            chains = [self._triggers.at_crash_points()]
        else:
            chains = [self._triggers.at_event(move.cause) for _ in range(2)]
        return [[step | {"for": self._action_s(step["do"])} for step in steps] for steps in chains if steps]

    def _action_s(self, action: str) -> float:
        if action in LASTING_ACTIONS:
            return round(0.5 + self._timing.failover_s * self._rng.uniform(1.2, 2.0), 3)
        return TICK_S


def _scripted(move: Move, at_s: float, duration_s: float) -> ScriptedFault:
    variant = None if move.details else move.variant
    return ScriptedFault(round(at_s, 3), round(at_s + duration_s, 3), move.kind, variant, move.details)
