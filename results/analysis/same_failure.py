"""Decides whether two runs on real nodes show the same failure, for shrinking, replays, reproducers and nights.

They do if the *harm* is the same, and the second has a related fault of a class that the first had (triggers.py). The
workload may differ. Real code has several bugs at once, so anything else is another failure: a reproducer that has
changed its bug passes while the original is still there.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.cluster.silences import HAS_LEADER
from raftstorm.checkers.traces.polled_invariants import NAME as RAFT_POLLS
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import (
    DELETED_VALUE,
    FAILED_WRITES,
    Failure,
    FailureGroup,
    Harm,
    ObservedFailure,
    failure_groups,
    harm_of,
    signatures,
)
from raftstorm.results.analysis.sent_requests import forms_of
from raftstorm.results.storage.stored_verdict import AnyVerdict, StoredAnomaly, decode_verdict
from raftstorm.results.storage.untrusted_values import listing, plain

LOST: Final = "lost"
STALE: Final = "stale"
OUTAGE: Final = "outage"
KINDS_BY_HARM: Final[dict[str, Collection[str]]] = {
    DELETED_VALUE: (DELETED_VALUE,),
    LOST: ("lost", "lost-element", "lost-write", "lost-message"),
    "refused": (*FAILED_WRITES, "failed-send-read"),
    "duplicated": ("duplicated", "duplicate-elements", "duplicate-message", "took-effect-twice", "seen-twice"),
    STALE: ("stale", "stale-read", "stale-cas"),
}
"""The harms that several workloads can show, the clearest first. Any other kind of anomaly matches only itself."""
_VAGUE_KINDS: Final = ("counter-too-high", "counter-too-low", "members-differ", "not-linearizable")
"""These do not say which request went wrong, so almost any bug can cause them."""


class Sighting(msgspec.Struct, frozen=True, omit_defaults=True):
    """A symptom in one run, with the classes of its related faults. Earlier releases recorded no classes."""

    failure: Failure
    classes: tuple[str, ...] = ()
    returned: bool = False
    """True if the value that the anomaly calls lost was read again."""
    has_leader: bool | None = None
    """Whether a node claimed to lead during an outage, if that is known."""
    forms: tuple[str, ...] = ()
    """The client's forms that its operations used. It need not depend on them."""

    @property
    def harm(self) -> str:
        """Empty for a crash, which its site identifies, and for an anomaly that belongs to one workload."""
        if harm_of(self.failure) is Harm.UNAVAILABILITY:
            return OUTAGE
        harms = (harm for harm, kinds in KINDS_BY_HARM.items() if self.failure.kind in kinds)
        return STALE if self.returned and self.failure.kind != DELETED_VALUE else next(harms, "")

    def recurs_as(self, other: Sighting) -> bool:
        """Returns whether `other`, from a later run, is the same failure."""
        first, second = (
            replace(each, system="", trigger="", site=each.certain_site) for each in (self.failure, other.failure)
        )
        if second.pattern and not first.pattern:  # an expected failure cannot stand in for an unexpected one
            return False
        if self.classes and other.classes and set(self.classes).isdisjoint(other.classes):
            return False
        if first.forms and second.forms and first.forms != second.forms:
            return False
        if first.rule and second.rule:  # a violated invariant, or the site of a crash, says more than the harm
            return first.has_name_of(second)
        if self.harm or other.harm:
            return self.harm == other.harm and {self.has_leader, other.has_leader} != {True, False}
        return first.symptom == second.symptom or first.may_be(second)

    def may_pass_for(self, other: Sighting) -> bool:
        """Returns whether one bug may cause both. A lost value that is soon overwritten shows only as a stale read."""
        is_less_clear = other.is_vague and other.failure.workload == self.failure.workload
        is_alike = is_less_clear or {self.harm, other.harm} == {LOST, STALE}
        return is_alike and not set(self.classes).isdisjoint(other.classes)

    def is_indistinguishable_from(self, other: Sighting) -> bool:
        """Returns True if a run with `other` may show this bug in another form."""
        mine, theirs = self.failure, other.failure
        is_clearer = self.is_vague and harm_of(theirs) is Harm.WRONG_DATA
        alike = replace(self, has_leader=None)
        if mine.site and theirs.site and not mine.is_other_crash_than(theirs):
            alike = replace(alike, failure=theirs)
        return is_clearer or self.may_pass_for(other) or alike.recurs_as(other) or alike.is_obscured_by(other)

    def is_obscured_by(self, other: Sighting) -> bool:
        """Returns True if `other` has this harm without any fault. No run can then show that this one needs a fault."""
        if not {*other.forms, *other.failure.forms} <= {*self.forms}:  # a run can do without those
            return False
        return other.classes == (triggers.NO_FAULT,) != self.classes and replace(self, classes=()).recurs_as(other)

    @property
    def is_vague(self) -> bool:
        return self.failure.kind in _VAGUE_KINDS and not self.failure.rule

    @property
    def obscurity(self) -> tuple[bool, int]:
        """A sort key that puts first what is easiest to understand, and to tell from other bugs."""
        harms = [*KINDS_BY_HARM]
        return self.is_vague, harms.index(self.harm) if self.harm in harms else len(harms)

    @property
    def title(self) -> str:
        """Words such as "lost after a power failure"."""
        observed = ObservedFailure(replace(self.failure, trigger=""), "", returned=self.returned)
        when = " or ".join(
            "without any fault" if each == triggers.NO_FAULT else triggers.describe(each) for each in self.classes
        )
        expected = " (expected)" if self.failure.pattern else ""
        leader = " without a leader" if self.has_leader is False else ""
        return FailureGroup((observed,)).title + leader + (f", {plain(when, 200)}" if when else "") + expected


def classes_in(circumstances: Collection[str]) -> tuple[str, ...]:
    """Returns the classes of the faults that are related to an anomaly with these circumstances."""
    may_be_mild = triggers.class_of(circumstances) in (triggers.UNKNOWN, triggers.NETWORK_OR_PROCESS)
    named = {*circumstances, triggers.NETWORK_OR_PROCESS} if may_be_mild else circumstances
    return tuple(each for each in triggers.CLASSES if each in named)


def has_leader(anomalies: Collection[StoredAnomaly]) -> bool | None:
    return next((bool(each.details[HAS_LEADER]) for each in anomalies if HAS_LEADER in each.details), None)


def sightings_in(verdict: AnyVerdict) -> dict[Sighting, list[int]]:
    """Returns what a run shows, each with the positions of its anomalies."""
    stored = decode_verdict(verdict)
    sightings: dict[Sighting, list[int]] = {}
    for position, symptom in signatures({}, stored).items():
        anomaly = stored.anomalies[position]
        classes = classes_in(triggers.circumstances_of(anomaly))
        sighting = Sighting(
            replace(symptom, system=""),
            classes,
            "returned_ns" in anomaly.details,
            has_leader([anomaly]),
            forms_of(anomaly),
        )
        sightings.setdefault(sighting, []).append(position)
    for sighting, positions in list(sightings.items()):
        if all(stored.anomalies[position].details.get(triggers.MISSED_DELETE) for position in positions):
            sightings[replace(sighting, failure=replace(sighting.failure, kind=DELETED_VALUE))] = positions
    return sightings


def sightings_by_failure(verdict: AnyVerdict) -> list[list[Sighting]]:
    """Returns the sightings of each failure in a run's summary, the clearest first."""
    stored = decode_verdict(verdict)
    sightings, symptoms = sightings_in(stored), signatures({}, stored)

    def obscurity(sighting: Sighting) -> tuple[object, ...]:
        related = (listing(stored.anomalies[each].details.get(triggers.CANDIDATES)) for each in sightings[sighting])
        rarities = [triggers.RARITY[each] for each in sighting.classes]
        is_indirect = not sighting.failure.rule, sighting.failure.checker != RAFT_POLLS
        return is_indirect, sighting.obscurity, len(rarities), min(map(len, related)), rarities

    def of_group(group: FailureGroup) -> list[Sighting]:
        """Other forms than those that the summary shows may have another bug, so they come last."""
        shown = next((forms_of(each) for each in stored.anomalies if plain(each.text, 1200) == group.text), ())
        own = (each for each in sightings if symptoms[sightings[each][0]] in group.symptoms)
        return sorted(own, key=lambda each: (each.forms != shown, obscurity(each)))

    return [*map(of_group, failure_groups({}, stored))]
