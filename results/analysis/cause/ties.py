"""The one ranking of evidence: what ties an event or a damaged file to an anomaly (docs/reference/causes.md).

An event that has no tie is never mentioned, however suspicious it looks.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from enum import IntEnum, auto
from typing import Final, NamedTuple

from raftstorm.checkers.fault_effects import Effect
from raftstorm.results.analysis.cause.damaged_files import damage_of
from raftstorm.results.analysis.cause.disruptions import REPLICATION_NS, victims
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.storage.claims import Claim

_CAMEL_CASE: Final = re.compile(r"(?<=[a-z])(?=[A-Z])")
"""Splitting words here lets an error about "the current epoch" name the file currentEpoch."""
_WORD: Final = re.compile(r"[a-z]{2,}")
_ABBREVIATIONS: Final = {
    "config": "conf",
    "configuration": "conf",
    "snapshot": "snap",
    "metadata": "meta",
    "database": "db",
}


class Tie(IntEnum):
    """From the strongest to the weakest."""

    CITED = auto()
    """The cause rests on the event, or the event names the key, or an error names the damaged file."""
    WORD = auto()
    """The error of a crash has a whole word of the damaged file's name or directory."""
    CLOCK = auto()
    """The clock of a node that served the anomaly was wrong while the wrong result was served."""
    DATA = auto()
    """Between the operations of the anomaly, a suspect replaced its data, or most replicas lost unsynced data."""
    LED_TO_DATA = auto()
    """It is the outage after which that suspect replaced its data."""
    IN_EFFECT = auto()
    """It was the state of a suspect during an operation of the anomaly: a fault, a new role or replaced data."""
    LED_TO_STATE = auto()
    """It is the outage that preceded such a state."""
    NODE = auto()
    """It happened to a suspect since that was last right."""
    GROUP = auto()
    """It happened to another replica of the key, between the operations of the anomaly."""

    @property
    def is_weak(self) -> bool:
        return self >= Tie.NODE


class Suspects(NamedTuple):
    """The nodes that may have misbehaved in an anomaly, and when."""

    periods: Mapping[str, tuple[int, int]]
    """For each node, the time from when it was last known to be right until it was wrong."""
    events: Sequence[Claim] = ()
    """What the anomaly consists of, such as a write and the read that missed it. The failure is the last."""

    @property
    def end_ns(self) -> int:
        return max((end for _, end in self.periods.values()), default=0)

    @property
    def right_ns(self) -> int:
        """When the first of several operations began. What happened to the data before that did no harm to it."""
        return self.events[0].span_ns[0] if len(self.events) > 1 and self.events[0].operation is not None else 0

    def distance_ns(self, begin: int, end: int) -> int:
        """Returns the time between a period and the closest event of the anomaly."""
        spans = [event.span_ns for event in self.events] or [(self.end_ns, self.end_ns)]
        return min(max(0, begin - until, since - end) for since, until in spans)

    def hit_by(self, fault: Fault) -> list[str]:
        return [node for node, period in self.periods.items() if node in victims(fault) and fault.overlaps(*period)]


class Candidate(NamedTuple):
    """A fault that precedes an anomaly."""

    fault: Fault
    suspects: Suspects
    replicas: set[str]
    is_cited: bool
    led_to: Collection[Tie]
    """The ties of the changes of role or data that followed this outage."""

    def damages_key(self) -> bool:
        keys = [event.key for event in self.suspects.events if event.key and not event.key.isdigit()]
        paths = (damage.path for node in victims(self.fault) for damage in damage_of(self.fault, node))
        return bool(keys) and any(map(mention_of(keys).search, paths))

    def skews_serving_clock(self) -> bool:
        operations = [event for event in self.suspects.events if event.operation is not None]
        servers = {*self.suspects.periods, *(event.node for event in operations)}
        is_active = bool(operations) and self.fault.overlaps(*operations[-1].span_ns)
        return Effect.SKEWS_CLOCK in self.fault.effects and is_active and not servers.isdisjoint(victims(self.fault))

    def loses_most_copies(self) -> bool:
        is_between = 0 < self.suspects.right_ns <= (self.fault.confirmed_ns or 0)
        hits_most = 2 * len(self.replicas.intersection(victims(self.fault))) > len(self.replicas)
        return Effect.LOSES_UNSYNCED_DATA in self.fault.effects and is_between and hits_most

    def hits_suspect(self) -> bool:
        return bool(self.suspects.hit_by(self.fault))

    def is_in_effect(self) -> bool:
        distance_ns = self.suspects.distance_ns(self.fault.from_ns, self.fault.until_ns)
        return self.hits_suspect() and distance_ns <= REPLICATION_NS

    def hits_replica(self) -> bool:
        first_ns = min((event.span_ns[0] for event in self.suspects.events), default=self.suspects.end_ns)
        return self.fault.overlaps(first_ns, self.suspects.end_ns) and not self.replicas.isdisjoint(victims(self.fault))


FAULT_TIES: Final[Mapping[Tie, Callable[[Candidate], bool]]] = {
    Tie.CITED: lambda each: each.is_cited or each.damages_key(),
    Tie.CLOCK: Candidate.skews_serving_clock,
    Tie.DATA: Candidate.loses_most_copies,
    Tie.LED_TO_DATA: lambda each: Tie.DATA in each.led_to,
    Tie.IN_EFFECT: Candidate.is_in_effect,
    Tie.LED_TO_STATE: lambda each: Tie.IN_EFFECT in each.led_to,
    Tie.NODE: Candidate.hits_suspect,
    Tie.GROUP: Candidate.hits_replica,
}


def tie_of_fault(candidate: Candidate) -> Tie | None:
    return next((tie for tie, applies in FAULT_TIES.items() if applies(candidate)), None)


def tie_of_file(path: str, error: str) -> Tie | None:
    """Returns how an error refers to a file. A name that is one common word, such as "log", is only a word."""
    text = _CAMEL_CASE.sub(" ", error).lower()
    names = (part for part in _telling_parts(path) if not part.isalpha())
    if any(re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w-])", text) for name in names):
        return Tie.CITED
    return Tie.WORD if shared_words(path, error) else None


def shared_words(path: str, error: str) -> set[str]:
    return _words(" ".join(_telling_parts(path))) & _words(error)


def _telling_parts(path: str) -> list[str]:
    """Returns a file's name and its directory, unless that is the top one, which holds every file."""
    *directories, name = _CAMEL_CASE.sub(" ", path).lower().split("/")
    return [*directories[1:][-1:], name]


def _words(text: str) -> set[str]:
    singular = (word.removesuffix("s") for word in _WORD.findall(_CAMEL_CASE.sub(" ", text).lower()))
    return {_ABBREVIATIONS.get(word, word) for word in singular}


def mention_of(names: Iterable[str]) -> re.Pattern[str]:
    return re.compile(rf"(?<![^\W_])(?:{'|'.join(map(re.escape, names))})(?![^\W_])")
