"""Divides a schedule with conditions into episodes, and plays any sequence of them back to back."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from raftstorm.checkers.fault_effects import ABSENCES, Effect, Effects
from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.exploring.real_search.schedule import START_S, TICK_S
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.power import TORN_ON_ONE
from raftstorm.harness.nemesis.schedule import Condition
from raftstorm.harness.schedules import Script, ScriptedFault
from raftstorm.harness.schedules.timeline import TimedCommand

RESUMED_S: Final = 1.0
"""An episode goes on for this long after it has restored the load, and so does a single outage after its end."""
MAX_OVERLAPPED: Final = 4
"""In a schedule without labels, a fault that outlasts more faults than this is a background to their episodes."""
_VERBS: Final = {Effect.LOSES_UNSYNCED_DATA: "power off", Effect.CUTS_LINKS: "isolate"}
_VICTIMS: Final = {
    "all": "all nodes",
    "leader": "the leader",
    "isolate-leader": "the leader",
    "followers": "the followers",
    TORN_ON_ONE: "a node in the middle of a write",
}


class ScriptedEpisode(NamedTuple):
    kind: str
    faults: tuple[ScriptedFault, ...]
    """Each has its id in the recorded run as its note."""
    length_s: float
    """The time on the schedule's clock until the next episode."""
    is_background: bool = False
    took_s: float = 1.0
    """The time that it took in the recorded run, with its waits."""
    loads: tuple[TimedCommand, ...] = ()

    @property
    def start_s(self) -> float:
        return min([self.faults[0].at_s, *(load.at_s for load in self.loads)])


def split_episodes(script: Script) -> list[ScriptedEpisode]:
    """A label begins an episode. Without labels, faults that overlap form one, whose kind is what they do to whom."""
    ordered = sorted(script.faults, key=lambda fault: fault.at_s)
    is_labelled = any(fault.episode for fault in ordered)
    groups: list[list[ScriptedFault]] = []
    backgrounds = []
    for number, scripted in enumerate(ordered, start=1):
        fault = replace(scripted, note=f"f{number}")
        outlasted = sum(each.until_s <= fault.until_s for each in ordered[number:])
        precedes_all_labels = is_labelled and not groups and not fault.episode and outlasted == len(ordered[number:])
        if precedes_all_labels or (not is_labelled and outlasted > MAX_OVERLAPPED):
            backgrounds.append(ScriptedEpisode(f"{_describe(fault)} throughout", (fault,), 0.0, is_background=True))
        elif groups and not fault.episode and (is_labelled or fault.at_s < _end_s(groups[-1])):
            groups[-1].append(fault)
        else:
            groups.append([fault])
    episodes = []
    for faults in groups:
        kind = faults[0].episode or " and ".join(dict.fromkeys(map(_describe, faults)))
        episodes.append(ScriptedEpisode(kind, tuple(faults), 0.0))
    if is_labelled:
        _add_loads(episodes, loads_of(script))
    for position, episode in enumerate(episodes):
        ends_s = [_end_s(episode.faults) + TICK_S, *(load.at_s + RESUMED_S for load in episode.loads)]
        if position + 1 < len(episodes):
            ends_s.append(episodes[position + 1].start_s)
        episodes[position] = episode._replace(length_s=max(ends_s) - episode.start_s)
    return episodes + backgrounds


def loads_of(script: Script) -> list[TimedCommand]:
    return sorted((each for each in script.timed_commands if isinstance(each.command, Load)), key=lambda e: e.at_s)


def _add_loads(episodes: list[ScriptedEpisode], loads: Sequence[TimedCommand]) -> None:
    """An episode of a search may change the load, even before its first fault, and then restores it."""
    for change, restoration in zip(loads[::2], loads[1::2], strict=False):
        if owners := [at for at, each in enumerate(episodes) if each.faults[0].at_s <= restoration.at_s]:
            owner = episodes[owners[-1]]
            episodes[owners[-1]] = owner._replace(loads=(*owner.loads, change, restoration))


def _end_s(faults: Iterable[ScriptedFault]) -> float:
    return max(fault.until_s for fault in faults)


def _describe(fault: ScriptedFault) -> str:
    """Leaves out what differs between episodes of one kind: durations, and the numbers of nodes and followers."""
    details = fault.exact or {}
    if STEPS in details:
        return ", ".join(dict.fromkeys(f"{step.get('do')} on {step.get('on')}" for step in details[STEPS]))
    if details.keys() == {"links", "delay_s"}:
        return "slow links"
    targets: Sequence[object] = next((details[key] for key in ("nodes", "groups", "links") if details.get(key)), [])
    separator = "->" if "links" in details else "+"
    names = [separator.join(map(str, each)) if isinstance(each, list) else str(each) for each in targets]
    roles = dict.fromkeys(re.sub(r"\d+", "*", name).replace("follower-*", "follower") for name in names)
    return " ".join(filter(None, (fault.kind, fault.variant, *roles)))


def outage_alone(
    episode: ScriptedEpisode, note: str, lasted_s: float, effects: Mapping[str, Effects]
) -> ScriptedEpisode | None:
    """Returns an episode with only one fault of another, if that fault takes a node or a role away."""
    [fault] = (each for each in episode.faults if each.note == note)
    details = fault.exact or {}
    groups = details.get("groups") or [details.get("nodes") or [fault.variant]]
    is_outage = not {Effect.STOPS_PROCESS, *ABSENCES}.isdisjoint(effects.get(fault.kind, ()))
    has_one_target = len(groups) == 1 and len(groups[0]) == 1
    if not is_outage or len(episode.faults) == 1 or not has_one_target:
        return None
    [[target]] = groups
    if not target:
        return None
    victim = _VICTIMS.get(target) or re.sub(r"follower-\d+", "a follower", target)
    writes = fault.end_when.writes if fault.end_when else 0
    kind = f"{_verb(fault.kind, effects)} {victim}" + (f" for {plural(writes, 'write')}" if writes else "")
    loads: list[TimedCommand] = []
    for change, restoration in zip(episode.loads[::2], episode.loads[1::2], strict=False):
        if change.at_s <= fault.until_s and fault.at_s <= restoration.at_s:
            loads += [change, restoration]
    alone = ScriptedEpisode(kind, (replace(fault, begin_when=episode.faults[0].begin_when),), 0.0, loads=tuple(loads))
    length_s = max([fault.until_s, *(load.at_s for load in loads)]) + RESUMED_S - alone.start_s
    return alone._replace(length_s=length_s, took_s=max(length_s, lasted_s + RESUMED_S))


def crash_as(
    episode: ScriptedEpisode, note: str, variants: Mapping[str, str], effects: Mapping[str, Effects]
) -> ScriptedEpisode | None:
    """Returns an episode with only the crash that a fault of this one causes, in the variant for its kind."""
    [fault] = (each for each in episode.faults if each.note == note)
    actions = [step.get("do") for step in (fault.exact or {}).get(STEPS, ())] or [fault.kind]
    kind = next((each for each in actions if each in variants and Effect.STOPS_PROCESS in effects.get(each, ())), None)
    if kind is None or fault.variant == variants[kind]:
        return None
    ready, variant = episode.faults[0].begin_when, variants[kind]
    crash = ScriptedFault(0.0, TICK_S, kind, variant, begin_when=ready, end_when=Condition(), strict=fault.strict)
    return ScriptedEpisode(f"{_verb(kind, effects)} {_VICTIMS[variant]}", (crash,), RESUMED_S, took_s=2 * RESUMED_S)


def _verb(kind: str, effects: Mapping[str, Effects]) -> str:
    return next((verb for effect, verb in _VERBS.items() if effect in effects[kind]), kind)


def play(episodes: Sequence[ScriptedEpisode]) -> tuple[Script, float]:
    """Returns the script, and its length on the schedule's clock."""
    faults, loads, clock_s = [], [], START_S
    for episode in episodes:
        if not episode.is_background:
            shift_s = clock_s - episode.start_s
            first, *others = (shifted(replace(fault, note=""), shift_s) for fault in episode.faults)
            faults += [replace(first, episode=episode.kind), *others]
            loads += [replace(load, at_s=round(load.at_s + shift_s, 3)) for load in episode.loads]
            clock_s += episode.length_s
    backgrounds = [episode.faults[0] for episode in episodes if episode.is_background]
    end_s = round(clock_s, 3)
    throughout = [
        replace(fault, at_s=min(fault.at_s, START_S - TICK_S), until_s=end_s, note="") for fault in backgrounds
    ]
    return Script((*throughout, *faults), timed_commands=tuple(loads)), end_s


def shifted(fault: ScriptedFault, shift_s: float) -> ScriptedFault:
    return replace(fault, at_s=round(fault.at_s + shift_s, 3), until_s=round(fault.until_s + shift_s, 3))
