"""Divides a schedule with conditions into episodes, and builds a schedule from any sequence of them.

An episode is a group of faults that make one experiment. In a schedule that a search has written, the first fault of
each episode has the episode's name. In any other, faults that overlap form an episode. A fault that lasts throughout
many episodes, such as slow links, is a *background*.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import zip_longest
from typing import Final, NamedTuple

from raftstorm.checkers.faults.effects import ABSENCES, Effect, Effects
from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.power import TORN_ON_ONE
from raftstorm.harness.nemesis.schedule import Condition
from raftstorm.harness.schedules import Script, ScriptedFault
from raftstorm.harness.schedules.timeline import TimedCommand
from raftstorm.harness.shrink.real.recorded_faults import lists_of_names
from raftstorm.harness.trials.episode_schedule import START_S, TICK_S

RESUMED_S: Final = 1.0
"""An episode goes on for this long after it has restored the load, and so does a single outage after its end."""
MAX_OVERLAPPED: Final = 4
"""In a schedule without episode names, a fault that outlasts more faults than this is a background."""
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
    """Its name, or else a description of its faults. Episodes of the same kind can replace each other."""
    faults: tuple[ScriptedFault, ...]
    """The `note` of each is its id in the recorded run, such as "f3"."""
    length_s: float = 0.0
    """Scheduled time until the next episode, without waits for conditions. `play` spaces episodes by it."""
    is_background: bool = False
    took_s: float = 1.0
    """Real time, with those waits, which recording.py measures. It decides how many repetitions fit into a trial."""
    loads: tuple[TimedCommand, ...] = ()
    """Its changes of the request rate. Each is followed by one that restores the rate."""

    @property
    def start_s(self) -> float:
        return min([self.faults[0].at_s, *(load.at_s for load in self.loads)])


class _Grouping(NamedTuple):
    episodes: list[list[ScriptedFault]]
    backgrounds: list[ScriptedFault]


def split_episodes(script: Script) -> list[ScriptedEpisode]:
    """Returns a script's episodes in their order, and then one for each background."""
    ordered = sorted(script.faults, key=lambda fault: fault.at_s)
    faults = [replace(fault, note=f"f{number}") for number, fault in enumerate(ordered, start=1)]
    has_names = any(fault.episode for fault in faults)
    grouping = _group_by_name(faults) if has_names else _group_by_overlap(faults)
    episodes = [ScriptedEpisode(_kind_of(group), tuple(group)) for group in grouping.episodes]
    if has_names:
        _add_loads(episodes, loads_of(script))
    backgrounds = [
        ScriptedEpisode(f"{_describe(fault)} throughout", (fault,), is_background=True)
        for fault in grouping.backgrounds
    ]
    return _with_lengths(episodes) + backgrounds  # lengths come last, since they depend on the next episode's loads


def _group_by_name(faults: Sequence[ScriptedFault]) -> _Grouping:
    """Begins an episode at each named fault. A fault before the first is a background if it outlasts all others."""
    episodes: list[list[ScriptedFault]] = []
    backgrounds = []
    for position, fault in enumerate(faults):
        if fault.episode:
            episodes.append([fault])
        elif episodes:
            episodes[-1].append(fault)
        elif fault.until_s >= _end_s(faults[position:]):
            backgrounds.append(fault)
        else:
            episodes.append([fault])
    return _Grouping(episodes, backgrounds)


def _group_by_overlap(faults: Sequence[ScriptedFault]) -> _Grouping:
    episodes: list[list[ScriptedFault]] = []
    backgrounds = []
    for position, fault in enumerate(faults):
        outlasted = [later for later in faults[position + 1 :] if later.until_s <= fault.until_s]
        if len(outlasted) > MAX_OVERLAPPED:
            backgrounds.append(fault)
        elif episodes and fault.at_s < _end_s(episodes[-1]):
            episodes[-1].append(fault)
        else:
            episodes.append([fault])
    return _Grouping(episodes, backgrounds)


def _kind_of(faults: Sequence[ScriptedFault]) -> str:
    counts = Counter(map(_describe, faults)).items()
    return faults[0].episode or " and ".join(
        f"{text} ({count} faults)" if count > 1 else text for text, count in counts
    )


def _with_lengths(episodes: Sequence[ScriptedEpisode]) -> list[ScriptedEpisode]:
    """Lets each episode last until its faults are healed, its load has resumed, and the next episode begins."""
    measured = []
    for episode, following in zip_longest(episodes, episodes[1:]):
        ends_s = [_end_s(episode.faults) + TICK_S, *(load.at_s + RESUMED_S for load in episode.loads)]
        if following is not None:
            ends_s.append(following.start_s)
        measured.append(episode._replace(length_s=max(ends_s) - episode.start_s))
    return measured


def loads_of(script: Script) -> list[TimedCommand]:
    loads = [each for each in script.timed_commands if isinstance(each.command, Load)]
    return sorted(loads, key=lambda load: load.at_s)


def _load_periods(loads: Sequence[TimedCommand]) -> Iterable[tuple[TimedCommand, TimedCommand]]:
    """Pairs each change of the request rate with the command that restores it."""
    return zip(loads[::2], loads[1::2], strict=False)


def _add_loads(episodes: list[ScriptedEpisode], loads: Sequence[TimedCommand]) -> None:
    """Adds each change of the rate to the episode that restores it, in place. It may precede that episode's faults."""
    for change, restoration in _load_periods(loads):
        begun = [position for position, each in enumerate(episodes) if each.faults[0].at_s <= restoration.at_s]
        if begun:
            owner = episodes[begun[-1]]
            episodes[begun[-1]] = owner._replace(loads=(*owner.loads, change, restoration))


def _end_s(faults: Iterable[ScriptedFault]) -> float:
    return max(fault.until_s for fault in faults)


def _describe(fault: ScriptedFault) -> str:
    """Says what a fault does to whom, as in "kill 2 followers". It omits durations and node numbers."""
    details = fault.exact or {}
    if STEPS in details:
        return ", ".join(dict.fromkeys(f"{step.get('do')} on {step.get('on')}" for step in details[STEPS]))
    if details.keys() == {"links", "delay_s"}:
        return "slow links"
    groups, links = lists_of_names(details.get("groups")), lists_of_names(details.get("links"))
    if groups:
        first, *others = map(_describe_nodes, groups)
        return f"{fault.kind} {first} from {' and from '.join(others) or 'the others'}"
    if links and all(len(link) == 2 for link in links):
        senders, receivers = map(_describe_nodes, zip(*links, strict=True))
        return f"{fault.kind} on the links " + (
            f"among {senders}" if senders == receivers else f"from {senders} to {receivers}"
        )
    nodes = map(_describe_nodes, lists_of_names([details.get("nodes")]))
    return " ".join(filter(None, ("power off" if fault.cuts_power else fault.kind, fault.variant, *nodes)))


def _describe_nodes(nodes: Iterable[str]) -> str:
    """Returns words such as "the leader and 2 followers" or "1 ldap node". A name without a number stays as it is."""
    words = []
    for name, count in Counter(re.sub(r"[-_]?\d+(?=$|@)", "#", node) for node in dict.fromkeys(nodes)).items():
        stem, number, scope = name.partition("#")
        noun = {"follower": stem, "n": "node", "node": "node"}.get(stem, f"{stem} node")
        words.append(plural(count, noun) + scope if number else _VICTIMS.get(name, name))
    return " and ".join(words)


def without(episode: ScriptedEpisode, fault_ids: frozenset[str]) -> ScriptedEpisode:
    """Returns an episode without some of its faults. At least one must remain."""
    first, *others = (fault for fault in episode.faults if fault.note not in fault_ids)
    if len(others) + 1 == len(episode.faults):
        return episode
    faults = (replace(first, episode="", begin_when=episode.faults[0].begin_when), *others)
    return episode._replace(kind=_kind_of(faults), faults=faults)


def lasting(episode: ScriptedEpisode, seconds: float) -> ScriptedEpisode:
    """Returns an episode of one fault with a fixed duration, in place of the condition that ended it."""
    [fault] = episode.faults
    seconds = max(0.1, round(seconds, 1))
    added_s = seconds - (fault.until_s - fault.at_s)
    faults = (replace(fault, until_s=fault.at_s + seconds, end_when=Condition()),)
    loads = (replace(each, at_s=each.at_s + added_s) if each.at_s >= fault.until_s else each for each in episode.loads)
    kind, length_s = f"{episode.kind} (ended after {seconds:g} s)", episode.length_s + added_s
    return ScriptedEpisode(kind, faults, length_s, took_s=length_s + RESUMED_S, loads=tuple(loads))


def outage_alone(
    episode: ScriptedEpisode, fault_id: str, fault_took_s: float, effects: Mapping[str, Effects]
) -> ScriptedEpisode | None:
    """Returns a new episode with just one of an episode's faults, which lasted `fault_took_s` in the recorded run.

    Returns None unless the fault takes a single node or role away, and the episode has other faults too."""
    [fault] = (each for each in episode.faults if each.note == fault_id)
    is_outage = any(effect in effects.get(fault.kind, ()) for effect in (Effect.STOPS_PROCESS, *ABSENCES))
    target = _single_target(fault)
    if not is_outage or not target or len(episode.faults) == 1:
        return None
    victim = _VICTIMS.get(target) or re.sub(r"follower-\d+", "a follower", target)
    writes = fault.end_when.writes if fault.end_when else 0
    duration = f" for {plural(writes, 'write')}" if writes else ""
    loads: list[TimedCommand] = []
    for change, restoration in _load_periods(episode.loads):
        if change.at_s <= fault.until_s and fault.at_s <= restoration.at_s:
            loads += [change, restoration]
    load_times_s = [load.at_s for load in loads]
    length_s = max([fault.until_s, *load_times_s]) + RESUMED_S - min([fault.at_s, *load_times_s])
    return ScriptedEpisode(
        kind=f"{_verb(fault.kind, effects)} {victim}{duration}",
        faults=(replace(fault, begin_when=episode.faults[0].begin_when),),
        length_s=length_s,
        took_s=max(length_s, fault_took_s + RESUMED_S),
        loads=tuple(loads),
    )


def _single_target(fault: ScriptedFault) -> str | None:
    """Returns the one node or role that a fault names, or its variant if it names none. None if it has several."""
    details = fault.exact or {}
    nodes = details.get("nodes") or [fault.variant]
    groups = details.get("groups") or [nodes]
    return groups[0][0] if len(groups) == 1 and len(groups[0]) == 1 else None


def crash_as(
    episode: ScriptedEpisode, fault_id: str, variants: Mapping[str, str], effects: Mapping[str, Effects]
) -> ScriptedEpisode | None:
    """Returns a new episode with just the crash that one of an episode's faults causes, in another variant.

    `variants` maps each kind of crash to the variant to use. Returns None if the fault causes no such crash, or if it
    has that variant already."""
    [fault] = (each for each in episode.faults if each.note == fault_id)
    kinds = [step.get("do") for step in (fault.exact or {}).get(STEPS, ())] or [fault.kind]
    kind = next((each for each in kinds if each in variants and Effect.STOPS_PROCESS in effects.get(each, ())), None)
    if kind is None or fault.variant == variants[kind]:
        return None
    ready, variant = episode.faults[0].begin_when, variants[kind]
    crash = ScriptedFault(0.0, TICK_S, kind, variant, begin_when=ready, end_when=Condition(), strict=fault.strict)
    return ScriptedEpisode(f"{_verb(kind, effects)} {_VICTIMS[variant]}", (crash,), RESUMED_S, took_s=2 * RESUMED_S)


def _verb(kind: str, effects: Mapping[str, Effects]) -> str:
    return next((verb for effect, verb in _VERBS.items() if effect in effects[kind]), kind)


def play(episodes: Sequence[ScriptedEpisode]) -> tuple[Script, float]:
    """Returns the script that plays these episodes back to back, and its length on the schedule's clock."""
    faults, loads, clock_s = [], [], START_S
    for episode in episodes:
        if not episode.is_background:
            shift_s = clock_s - episode.start_s
            first, *others = (shifted(replace(fault, note=""), shift_s) for fault in episode.faults)
            faults += [replace(first, episode=episode.kind), *others]
            loads += [replace(load, at_s=round(load.at_s + shift_s, 3)) for load in episode.loads]
            clock_s += round(episode.length_s, 3)
    backgrounds = [episode.faults[0] for episode in episodes if episode.is_background]
    end_s = round(clock_s, 3)
    throughout = [
        replace(fault, at_s=min(fault.at_s, START_S - TICK_S), until_s=end_s, note="") for fault in backgrounds
    ]
    return Script((*throughout, *faults), timed_commands=tuple(loads)), end_s


def shifted(fault: ScriptedFault, shift_s: float) -> ScriptedFault:
    return replace(fault, at_s=round(fault.at_s + shift_s, 3), until_s=round(fault.until_s + shift_s, 3))
