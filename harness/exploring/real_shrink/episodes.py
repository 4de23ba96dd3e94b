"""Divides a schedule with conditions into episodes, and plays any sequence of them back to back."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.schedules import Script, ScriptedFault

START_S: Final = 0.5
TICK_S: Final = 0.01
MAX_OVERLAPPED: Final = 4
"""In a schedule without labels, a fault that outlasts more faults than this is a background to their episodes."""


class Episode(NamedTuple):
    kind: str
    faults: tuple[ScriptedFault, ...]
    """Each has its id in the recorded run as its note."""
    length_s: float
    """The time on the schedule's clock until the next episode."""
    is_background: bool = False
    took_s: float = 1.0
    """The time that it took in the recorded run, with its waits."""


def split_episodes(script: Script) -> list[Episode]:
    """A label begins an episode. Without labels, faults that overlap form one, whose kind is what they do to whom."""
    ordered = sorted(script.faults, key=lambda fault: fault.at_s)
    is_labelled = any(fault.episode for fault in ordered)
    groups: list[list[ScriptedFault]] = []
    backgrounds = []
    for number, scripted in enumerate(ordered, start=1):
        fault = replace(scripted, note=f"f{number}")
        if not is_labelled and sum(each.until_s < fault.until_s for each in ordered[number:]) > MAX_OVERLAPPED:
            backgrounds.append(Episode(f"{_describe(fault)} throughout", (fault,), 0.0, is_background=True))
        elif groups and not fault.episode and (is_labelled or fault.at_s < _end_s(groups[-1])):
            groups[-1].append(fault)
        else:
            groups.append([fault])
    episodes = []
    for position, faults in enumerate(groups, start=1):
        next_s = groups[position][0].at_s if position < len(groups) else 0.0
        kind = faults[0].episode or " and ".join(dict.fromkeys(map(_describe, faults)))
        episodes.append(Episode(kind, tuple(faults), max(next_s, _end_s(faults) + TICK_S) - faults[0].at_s))
    return episodes + backgrounds


def _end_s(faults: Iterable[ScriptedFault]) -> float:
    return max(fault.until_s for fault in faults)


def _describe(fault: ScriptedFault) -> str:
    """Leaves out what differs between episodes of one kind: durations, and the numbers of nodes and followers."""
    details = fault.exact or {}
    if STEPS in details:
        return ", ".join(dict.fromkeys(f"{step.get('do')} on {step.get('on')}" for step in details[STEPS]))
    targets = details.get("nodes") or details.get("groups") or details.get("links") or []
    separator = "->" if "links" in details else "+"
    names = [separator.join(map(str, each)) if isinstance(each, list) else str(each) for each in targets]
    roles = dict.fromkeys(re.sub(r"\d+", "*", name).replace("follower-*", "follower") for name in names)
    return " ".join(filter(None, (fault.kind, fault.variant, *roles)))


def play(episodes: Sequence[Episode]) -> tuple[Script, float]:
    """Returns the script, and its length on the schedule's clock."""
    faults, clock_s = [], START_S
    for episode in episodes:
        if not episode.is_background:
            shift_s = clock_s - episode.faults[0].at_s
            first, *others = (shifted(replace(fault, note=""), shift_s) for fault in episode.faults)
            faults += [replace(first, episode=episode.kind), *others]
            clock_s += episode.length_s
    backgrounds = [episode.faults[0] for episode in episodes if episode.is_background]
    if not faults:
        clock_s += max((episode.took_s for episode in episodes), default=0.0)
    end_s = round(clock_s, 3)
    return Script((*(replace(fault, at_s=0.0, until_s=end_s, note="") for fault in backgrounds), *faults)), end_s


def shifted(fault: ScriptedFault, shift_s: float) -> ScriptedFault:
    return replace(fault, at_s=round(fault.at_s + shift_s, 3), until_s=round(fault.until_s + shift_s, 3))
