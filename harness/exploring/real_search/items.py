"""The list that a search works through: every crash point and log event, with each action that applies to it.

An episode provokes the situation in which an item's event was seen, and strikes once. The list is derived from the
journal, so it is cumulative.

Tasks of a server that overlap by chance make hundreds of crash points from a few calls and a few unsynced things. So a
point is listed as its call and file alone. It is listed once more for each thing that is regularly unsynced when a
server renames a file or syncs another one, because that is what a missing sync looks like. So is a file that is
being rewritten in place, whose own sync comes too late.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import product
from pathlib import PurePosixPath
from typing import Any, Final, NamedTuple

from raftstorm.harness.execution.crash_points import UNSYNCED, unsynced_things
from raftstorm.harness.exploring.real_search.episodes import (
    ARMING_S,
    BRIEF_S,
    Scene,
    single_fault,
    strike,
    trigger,
)
from raftstorm.harness.exploring.real_search.log_events import POINT
from raftstorm.harness.exploring.real_search.reach import CATCH_UP, ELECTION, START_UP, STEADY
from raftstorm.harness.exploring.real_search.schedule import Episode, Fault, Heal, Steps
from raftstorm.harness.exploring.real_search.timing import Observed
from raftstorm.harness.nemesis.schedule import Condition
from raftstorm.harness.nemesis.targets import log_uniform
from raftstorm.harness.plugins.node.trigger_steps import ABSENT, APPLIED, CALL_ACTIONS, DISK_CALLS

CALLS: Final = {
    "power": DISK_CALLS,
    "kill": ("write", "rename", "remove", "create"),
    "eio": ("sync", "write", "rename", "create"),
    "enospc": ("write", "create"),
    "stall": ("sync",),
}
"""Each action at a crash point applies to these calls."""
CALL_ORDER: Final = ("rename", "sync", "truncate", "remove", "create", "write")
"""Calls that commit a change are tried first. A crash at the next sync can lose all that a crash at a write can."""
LASTING_ACTIONS: Final = ("pause", "isolate", "stall", "hold")
"""These need an election behind the node's back. The others have done their harm at once."""
DISK_ERRORS: Final = ("eio", "enospc")
DELAY_S: Final = (0.0003, 0.02)
"""A line is often logged just before the step that it describes, so half of the strikes wait about this long."""
MAX_WAIT_S: Final = 4.0
"""An event follows its situation within this time, even in a system that fails over slowly."""
MAX_SKIPPED: Final = 2
TRUNCATION: Final = "truncation of "
REPLACEMENT_TRIES: Final = 3
"""A point at which unsynced content replaces a file gets this many tries in a round, because what is lost is random."""
REGULAR_SHARE: Final = 0.25
"""A case occurs regularly if it is at least this frequent, relative to the most common case."""
MIN_SHARE: Final = 0.5
"""An event belongs to each situation that has at least this share of the occurrences in its most common one."""
PHRASES: Final = {ELECTION: "during an election", START_UP: "during start-up", CATCH_UP: "during catch-up"}


class Item(NamedTuple):
    event: str
    action: str

    @property
    def is_crash_point(self) -> bool:
        return self.event.startswith(POINT)

    @property
    def call(self) -> str:
        """The name of a crash point's call, such as "sync"."""
        return self.event.split()[1]

    @property
    def subject(self) -> tuple[str, bool]:
        """Items with the same subject test much the same: a crash or an error, at one event or unsynced thing."""
        return self.event.rpartition(UNSYNCED)[2], self.action in DISK_ERRORS


class Target(NamedTuple):
    """A target is an item in one of the situations in which its event was seen."""

    item: Item
    situation: str
    share: float
    """This share of the event's occurrences were in that situation."""
    strikes: int
    """Earlier runs have struck at the item this many times."""
    is_rare: bool
    """A trigger has waited for this event in vain, or most episodes pass without it."""

    @property
    def family(self) -> str:
        if not self.item.is_crash_point:
            return "log event"
        if self.item.action in CALL_ACTIONS:
            return "disk error at a crash point"
        if UNSYNCED in self.item.event:
            return "power failure with unsynced data"
        return f"crash point {PHRASES.get(self.situation, 'at other times')}"


def listed_events(event: str) -> list[str]:
    """Returns the entries of the list that an occurrence of an event counts for. The first is the most general."""
    if not event.startswith(POINT):
        return [event]
    call = event.partition("; ")[0]
    return [call, *(f"{call}; {UNSYNCED}{thing}" for thing in unsynced_things(event))]


def _may_depend_on(point: str, thing: str) -> bool:
    """Returns whether a server may need the unsynced thing if the power fails at this point."""
    call, _, file = point.removeprefix(POINT).partition("; ")[0].partition(" ")
    if (call, thing) == ("sync", TRUNCATION + file):
        return True
    if _is_content(thing):
        return call == "rename" or (call == "sync" and not thing.endswith(f" of {file}"))
    return call == "sync" and file != str(PurePosixPath(thing.split()[-1]).parent)


def _is_content(thing: str) -> bool:
    """Tells "new data of FILE" and "truncation of FILE" from changes to names."""
    return " of " in thing


def _unlisted(situations: Mapping[str, Counter[str]]) -> list[str]:
    """Returns the points at which a thing was unsynced only by chance, or was about to be synced."""
    things = {event: thing for event in situations if event.startswith(POINT) for thing in unsynced_things(event)}
    most: Counter[str] = Counter()
    for event, thing in things.items():
        most[thing] = max(most[thing], situations[event].total())
    return [
        event
        for event, thing in things.items()
        if situations[event].total() < REGULAR_SHARE * most[thing] or not _may_depend_on(event, thing)
    ]


def applies(action: str, event: str) -> bool:
    if not event.startswith(POINT):
        return action not in CALL_ACTIONS
    if UNSYNCED in event:  # only a power failure loses it
        return action == "power"
    return event.split()[1] in CALLS.get(action, ())


class ItemList:
    """Holds what some runs have seen, and what their triggers have waited for and struck at."""

    def __init__(self, runs: Sequence[Observed], declared_events: Iterable[str] = ()) -> None:
        self.situations: defaultdict[str, Counter[str]] = defaultdict(Counter)
        """For each event, this counts its occurrences in each situation."""
        self._needed: dict[str, frozenset[str]] = {}
        """For each event, these parameters were changed in every run that saw it."""
        for run in runs:
            for seen, situations in run.reach.events.items():
                for event in listed_events(seen):
                    self.situations[event].update(situations)
                    self._needed[event] = self._needed.get(event, run.changed) & run.changed
        for event in _unlisted(self.situations):
            del self.situations[event]
        for event in declared_events:
            self.situations[event].update([STEADY, *PHRASES])
        self._episodes = sum(len(run.reach.episodes) for run in runs)
        self.armed = Counter(Item(*pair) for run in runs for pair in run.reach.armed)
        struck = (pair for run in runs for pair in run.reach.interrupted)
        hit = (Item(event, action) for seen, action in struck for event in listed_events(seen))
        listed = {*self.situations, *(item.event for item in self.armed)}
        self.fired = Counter(item for item in hit if item.event in listed or UNSYNCED not in item.event)
        # Two waits in vain count as one try, so an item gets a second chance before others are repeated.
        self._tries = self.fired + Counter({item: misses // 2 for item, misses in (self.armed - self.fired).items()})
        self._subject_tries = Counter(item.subject for item in (self.armed | self.fired).elements())

    def targets(self, actions: Collection[str], changed: frozenset[str]) -> Iterator[Target]:
        """Yields the targets that can occur in a run that changes these parameters."""
        for event, counts in self.situations.items():
            if not self._needed.get(event, changed) <= changed:
                continue
            items = [Item(event, action) for action in actions if applies(action, event)]
            is_rare = counts.total() < self._episodes or any(self.armed[each] > self.fired[each] for each in items)
            usual = [situation for situation, count in counts.items() if count >= MIN_SHARE * max(counts.values())]
            if counts[STEADY] >= REGULAR_SHARE * max(counts.values()) and not is_rare:
                usual = [STEADY]  # the trigger would fire before any situation had been provoked
            for situation, item in product(usual, items):
                yield Target(item, situation, counts[situation] / counts.total(), self.fired[item], is_rare)

    def rank(self, target: Target) -> tuple[float, ...]:
        """Returns a sort key: untried items, then new subjects, then those likely to lose data and to fire soon."""
        item = target.item
        tries, subject_tries = self._tries[item], self._subject_tries[item.subject]
        if not item.is_crash_point:
            return tries, subject_tries, target.share < 1 / 3
        if UNSYNCED in item.event:
            is_rename = item.call == "rename"
            replaces = is_rename or TRUNCATION in item.event
            rounds = tries // REPLACEMENT_TRIES if replaces else tries
            return rounds, not is_rename, not replaces, subject_tries, not _is_content(item.event), -target.share
        is_harmful = item.action in ("power", *DISK_ERRORS)
        was_seen_once = self.situations[item.event].total() == 1
        is_slow = target.situation != STEADY
        return tries, subject_tries, not is_harmful, was_seen_once, is_slow, CALL_ORDER.index(item.call), -target.share

    def plan(self, item: Item) -> None:
        """Counts a try whose outcome is not known yet."""
        self._tries[item] += 1
        self._subject_tries[item.subject] += 1


def strike_episode(target: Target, scene: Scene) -> Episode:
    moment = "a crash point" if target.item.is_crash_point else "a log event"
    moment = "unsynced data" if UNSYNCED in target.item.event else moment
    name = f"strike with {target.item.action} at {moment} {PHRASES.get(target.situation, '')}".rstrip()
    fired = Condition(fired=True, timeout_s=min(scene.timing.outage_s + 0.5, MAX_WAIT_S))
    return Episode(target.family, name, [*_provoke(target, scene), fired])


def _provoke(target: Target, scene: Scene) -> Steps:
    """Returns steps that arm the trigger and bring its situation about."""
    situation, timing = target.situation, scene.timing
    if situation == ELECTION:
        away = scene.any_outage("leader")
        return [_trigger(target, scene), ARMING_S, away, timing.failed_over, Heal(away)]
    if situation == START_UP or (situation == CATCH_UP and target.is_rare):
        away = scene.any_outage(scene.any_follower(), ("kill", "power", "terminate"))
        strikes = _trigger(target, scene, node=ABSENT if situation == START_UP else "any")
        return [away, *_fall_behind(target, scene), strikes, ARMING_S, Heal(away)]
    if situation == CATCH_UP:
        away = scene.any_outage(scene.any_follower(), ("partition", "kill", "power", "pause"))
        return [away, timing.fell_behind, _trigger(target, scene), ARMING_S, Heal(away)]
    if situation in scene.space.kinds and situation not in scene.space.staged_kinds:
        fault, duration_s = single_fault(situation, scene)
        assert isinstance(fault, Fault)
        return [_trigger(target, scene), ARMING_S, fault, duration_s, Heal(fault)]
    return [_trigger(target, scene)]


def _fall_behind(target: Target, scene: Scene) -> Steps:
    """Lets an absent node miss writes, and for a rare event also a restart of the others.

    Servers keep entries in memory for a follower that lags, and some compact their log only when they stop."""
    if not target.is_rare:
        return [scene.timing.fell_behind]
    restart = Fault(scene.rng.choice(("kill", "kill", "terminate")), "all")
    if restart.kind not in scene.space.kinds:
        return [scene.timing.fell_behind]
    return [scene.timing.fell_behind, restart, Heal(restart), scene.timing.served]


def _trigger(target: Target, scene: Scene, **keys: Any) -> Fault:
    item, event = target.item, target.item.event
    is_repeated_sync = UNSYNCED in event and TRUNCATION not in event and item.call == "sync" and target.strikes
    if is_repeated_sync:  # the later the sync, the more may depend on the unsynced thing
        keys["skip"] = scene.rng.randint(0, MAX_SKIPPED)
    if item.is_crash_point:
        event, keys["points"] = POINT.strip(), [item.event.removeprefix(POINT)]
    elif scene.rng.random() < 0.5:
        keys["after"] = round(log_uniform(scene.rng, *DELAY_S), 4)
    if item.action in DISK_ERRORS:
        # What a server has made of an error shows when it next reads its files, unless it has replaced them.
        restart = [strike(APPLIED, "kill")] if "kill" in scene.space.actions else []
        return trigger(strike(event, item.action, **keys), *restart)
    return trigger(
        strike(event, item.action, scene.timing.outage_s if item.action in LASTING_ACTIONS else BRIEF_S, **keys)
    )
