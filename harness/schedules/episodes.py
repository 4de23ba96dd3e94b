"""Puts episodes in a row, as a script that any worker can play and a schedule file can hold."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from raftstorm.harness.nemesis.commands import Heal, Inject, Load
from raftstorm.harness.nemesis.program import Episode, ProgramStep, Sleep, Until, sleeps_s
from raftstorm.harness.schedules.script import TICK_S, Script

START_S: Final = 0.5
BRIEFLY: Final = Until(timeout_s=0.5)
"""By default, a fault is healed after a brief wait for the previous healing. A longer wait could be in vain, because a
server that is still cut off may be unable to complete its restart."""


def pending_heals(episode: Episode) -> list[Heal]:
    """Returns the steps that heal what an episode leaves active, the latest fault first."""
    unhealed = [fault.id for fault in episode.faults]
    for step in episode.steps:
        if isinstance(step, Heal):
            unhealed.remove(step.id)
    return [Heal(fault_id) for fault_id in reversed(unhealed)]


def completed(episode: Episode, ready: Until) -> Episode:
    """Returns an episode that begins when the cluster is `ready`, and heals what it has left, the latest first.

    Each injection and healing gets one condition. While the load is paused, none waits for writes."""
    steps: list[ProgramStep] = []
    condition: Until | None = ready
    is_paused = False
    for step in (*episode.steps, *pending_heals(episode)):
        if isinstance(step, Until):
            condition = step
            continue
        if isinstance(step, Inject | Heal):
            condition = condition or (Until() if isinstance(step, Inject) else BRIEFLY)
            steps.append(replace(condition, writes=0) if is_paused else condition)
            condition = None
        elif isinstance(step, Load):
            is_paused = step == Load(0)
        steps.append(step)
    return replace(episode, steps=tuple(steps))


def longest_s(episode: Episode) -> float:
    """Returns an upper bound of the time that a completed episode takes in a schedule file."""
    actions = [step for step in episode.steps if not isinstance(step, Sleep | Until)]
    return sleeps_s(episode.steps) + TICK_S * len(actions)


def fits(episode: Episode, limit_s: float) -> bool:
    return bool(in_a_row([episode], Until(), limit_s).steps)


def in_a_row(episodes: Iterable[Episode], ready: Until, limit_s: float, throughout: Inject | None = None) -> Script:
    """Returns a script in which each episode waits for `ready`. Episodes that cannot end by `limit_s` are left out.

    The fault `throughout` is active during all episodes."""
    fitting = []
    clock_s = START_S
    for episode in episodes:
        complete = completed(episode, ready)
        if clock_s + longest_s(complete) <= limit_s:
            fitting.append(complete)
            clock_s += longest_s(complete)
    if not fitting:
        return Script()
    steps: list[ProgramStep] = [*fitting]
    if throughout is not None:
        steps = [ready, throughout, *steps, BRIEFLY, Heal(throughout.id)]
    return Script((Sleep(START_S), *steps)).numbered()
