"""Prepares a script's episodes for being repeated in any order, and derives simpler episodes from them.

A fault outside the episodes, such as slow links, lasts throughout them. It is a *background*.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import groupby
from typing import Final

from raftstorm.checkers.faults.effects import ABSENCES, Effect, Effects
from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.nemesis.commands import Heal, Inject, Load
from raftstorm.harness.nemesis.program import Episode, ProgramStep, Sleep, Span, Until, sleeps_s
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.episodes import START_S, completed
from raftstorm.harness.schedules.passes import keep_faults
from raftstorm.harness.shrink.real.naming import VICTIMS, describe_faults

RESUMED_S: Final = 1.0
"""An episode goes on for this long after it has restored the load, and so does a single outage after its end."""
MAX_OVERLAPPED: Final = 4
"""In a script without episodes, a fault that outlasts more faults than this is a background."""
_VERBS: Final = {Effect.LOSES_UNSYNCED_DATA: "power off", Effect.CUTS_LINKS: "isolate"}


def backgrounds_of(script: Script) -> list[Inject]:
    return [step for step in script.steps if isinstance(step, Inject)]


def into_episodes(script: Script) -> Script:
    """Returns a script of only episodes and backgrounds. Other faults form an episode with those that they overlap."""
    script = script.numbered()
    backgrounds = [span for span in script.spans if _is_background(span, script)]
    others = {fault.id for fault in script.faults} - {span.fault.id for span in backgrounds}
    episodes: list[Episode] = []
    for is_episode, steps in groupby(keep_faults(script, others).steps, key=lambda step: isinstance(step, Episode)):
        if is_episode:
            episodes += [step for step in steps if isinstance(step, Episode)]
        else:
            episodes += _overlapping_faults(steps)
    start: list[ProgramStep | None] = [Sleep(START_S)]
    end: list[ProgramStep | None] = []
    for span in backgrounds:
        start += [span.begin_when, span.fault]
        end += [span.end_when, Heal(span.fault.id)]
    whole = (*start, *map(_with_resumed_load, episodes), *end)
    return Script(tuple(step for step in whole if step is not None))


def _is_background(span: Span, script: Script) -> bool:
    outlasted = [other for other in script.spans if span.at_s <= other.at_s and other.until_s <= span.until_s]
    if script.episodes:
        return span.fault in script.steps and span.until_s >= max(other.until_s for other in script.spans)
    return len(outlasted) > MAX_OVERLAPPED + 1  # it is among them


def _overlapping_faults(steps: Iterable[ProgramStep]) -> list[Episode]:
    groups: list[list[ProgramStep]] = []
    active = 0
    condition: list[ProgramStep] = []
    for step in steps:
        if isinstance(step, Until):
            condition = [step]
            continue
        if isinstance(step, Inject) and active == 0:
            groups.append([])
        if isinstance(step, Inject | Heal):
            active += 1 if isinstance(step, Inject) else -1
        if groups:
            groups[-1] += [*condition, step]
        condition = []
    return [_named(Episode("", tuple(group))) for group in groups]


def _named(episode: Episode) -> Episode:
    return replace(episode, name=describe_faults(episode.faults))


def _with_resumed_load(episode: Episode) -> Episode:
    loads = [position for position, step in enumerate(episode.steps) if isinstance(step, Load)]
    missing_s = RESUMED_S - sleeps_s(episode.steps[loads[-1] :]) if loads else 0
    return replace(episode, steps=(*episode.steps, Sleep(round(missing_s, 3)))) if missing_s > 0 else episode


def is_self_contained(episode: Episode) -> bool:
    """Returns True if an episode heals exactly its own faults, and restores the load that it changes."""
    healed = {step.id for step in episode.steps if isinstance(step, Heal)}
    loads = sum(isinstance(step, Load) for step in episode.steps)
    return healed == {fault.id for fault in episode.faults} and loads % 2 == 0


def with_only(script: Script, ids: Collection[str]) -> Script:
    """Keeps some faults. An episode that loses one is named after those that remain."""
    fewer = keep_faults(script, ids)
    return fewer.with_episodes(each if each in script.episodes else _named(each) for each in fewer.episodes)


def stretched(episode: Episode, factor: float, lasted_s: float) -> Episode:
    """Returns an episode of one fault with a fixed duration, in place of the condition that ended it.

    `lasted_s` is how long the fault has lasted with that condition."""
    [fault] = episode.faults
    begin = episode.steps.index(fault) + 1
    end = episode.steps.index(Heal(fault.id))
    during = episode.steps[begin:end]
    slept_s = sleeps_s(during)
    has_fixed_duration = Until() in during
    seconds = max(0.1, round(factor * (slept_s if has_fixed_duration else lasted_s), 1))
    steps = (*episode.steps[:begin], *_lasting(during, seconds), Until(), *episode.steps[end:])
    name = describe_faults([fault]) if has_fixed_duration else episode.name
    return Episode(f"{name} (ended after {seconds:g} s)", steps, took_s=sleeps_s(steps) + RESUMED_S)


def _lasting(steps: tuple[ProgramStep, ...], seconds: float) -> Iterator[ProgramStep]:
    slept_s = sleeps_s(steps)
    for step in steps:
        if isinstance(step, Sleep):
            yield Sleep(round(step.seconds * seconds / slept_s, 3))
        elif not isinstance(step, Until):
            yield step
    if slept_s == 0:
        yield Sleep(seconds)


def outage_alone(episode: Episode, fault: Inject, lasted_s: float, effects: Mapping[str, Effects]) -> Episode | None:
    """Returns a new episode with just one of an episode's faults, which has lasted `lasted_s` in the recorded run.

    Returns None unless the fault takes a single node or role away, and the episode has other faults too."""
    is_outage = any(effect in effects.get(fault.kind, ()) for effect in (Effect.STOPS_PROCESS, *ABSENCES))
    target = _single_target(fault)
    if not is_outage or not target or len(episode.faults) == 1:
        return None
    alone = keep_faults(Script((episode,)), {fault.id})
    [span] = alone.spans
    victim = VICTIMS.get(target) or re.sub(r"follower-\d+", "a follower", target)
    writes = span.end_when.writes if span.end_when else 0
    duration = f" for {plural(writes, 'write')}" if writes else ""
    busy = [position for position, step in enumerate(alone.episodes[0].steps) if not isinstance(step, Sleep)]
    steps = (*alone.episodes[0].steps[busy[0] : busy[-1] + 1], Sleep(RESUMED_S))
    took_s = max(sleeps_s(steps), lasted_s + RESUMED_S)
    return Episode(f"{_verb(fault.kind, effects)} {victim}{duration}", steps, took_s=took_s)


def _single_target(fault: Inject) -> str | None:
    """Returns the one node or role that a fault names, or its variant if it names none. None if it has several."""
    details = fault.exact or {}
    nodes = details.get("nodes") or [fault.variant]
    groups = details.get("groups") or [nodes]
    return groups[0][0] if len(groups) == 1 and len(groups[0]) == 1 else None


def crash_as(
    episode: Episode, fault: Inject, variants: Mapping[str, str], effects: Mapping[str, Effects]
) -> Episode | None:
    """Returns a new episode with just the crash that one of an episode's faults causes, in another variant.

    `variants` maps each kind of crash to the variant to use. Returns None if the fault causes no such crash, or if it
    has that variant already."""
    kinds = fault.actions or [fault.kind]
    kind = next((each for each in kinds if each in variants and Effect.STOPS_PROCESS in effects.get(each, ())), None)
    if kind is None or fault.variant == variants[kind]:
        return None
    crash = Inject(kind, variants[kind], id=fault.id, strict=fault.strict)
    name = f"{_verb(kind, effects)} {VICTIMS[variants[kind]]}"
    ready = Script((episode,)).spans[0].begin_when or Until()
    return completed(Episode(name, (crash, Until(), Heal(crash.id), Sleep(RESUMED_S)), took_s=2 * RESUMED_S), ready)


def _verb(kind: str, effects: Mapping[str, Effects]) -> str:
    return next((verb for effect, verb in _VERBS.items() if effect in effects[kind]), kind)
