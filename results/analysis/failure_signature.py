"""The records of a failure. likeness.py says whether two of them show the same bug.

An `ObservedFailure` is one symptom in one run, with its evidence. Its signature, `Failure`, holds no seed, key or time,
and so can be compared across runs. One bug usually trips several checkers, and a `FailureGroup` lists their records.
Lists of bugs tell groups apart by their `BugKey`. same_failure.py reads all these from a verdict.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.cluster.progress import STALLED
from raftstorm.checkers.cluster.silences import NO_RECOVERY, STUCK_NODE
from raftstorm.checkers.limits import Limit
from raftstorm.checkers.raft.catalog import invariant_title
from raftstorm.checkers.raft.scenario_log import NO_PROGRESS
from raftstorm.checkers.servers.stack_traces import short_error
from raftstorm.results.analysis.cause.direct_violations import (
    CRASH,
    NODE_FAILED,
)
from raftstorm.results.analysis.sent_requests import with_forms_text
from raftstorm.results.analysis.triggers import (
    NETWORK_OR_PROCESS,
    NO_FAULT,
    RARITY,
    describe,
    describe_guess,
)
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.stored_verdict import (
    AVAILABILITY,
)
from raftstorm.results.storage.untrusted_values import plain

MAX_TITLE_CHARACTERS: Final = 80
DELETED_VALUE: Final = "deleted-value"
"""The symptom that a deleted value has returned. Checkers have several names for that, so a search adds this one."""
FAILED_WRITES: Final = frozenset({"read-of-failed-write", "element-of-failed-add"})
_SYNONYMS: Final = {
    "element-of-failed-add": "read-of-failed-write",
    "counter-too-low": "counter-too-high",
    "lost-element": "lost",
}
"""Kinds of anomaly that count as one symptom. Which of them a bug causes depends on chance: on the request that it hit,
on the sign of an amount, or on which checker reports it first."""
LAST_WORDS: Final = re.compile(r"^(exit code \d+) after logging .*")
_TRAILING_VARIABLE: Final = re.compile(r" \S*#\S*$")
_KIND_TITLES: Final = {
    DELETED_VALUE: "deleted value returned",
    "not-read-your-writes": "read-your-writes violation",
    "not-monotonic-reads": "monotonic-reads violation",
    "not-monotonic-writes": "monotonic-writes violation",
    "not-writes-follow-reads": "writes-follow-reads violation",
}
LOST: Final = "lost"
STALE: Final = "stale"
OUTAGE: Final = "outage"
_LOST_THINGS: Final = {
    "lost": "",
    "lost-element": "element",
    "lost-write": "write",
    "lost-message": "message",
    "lost-cold-data": "cold data",
}
KINDS_BY_HARM: Final[dict[str, Collection[str]]] = {
    DELETED_VALUE: (DELETED_VALUE,),
    LOST: tuple(_LOST_THINGS),
    "refused": (*FAILED_WRITES, "failed-send-read"),
    "duplicated": ("duplicated", "duplicate-elements", "duplicate-message", "took-effect-twice", "seen-twice"),
    STALE: ("stale", "stale-read", "stale-cas"),
}
"""The harms that several workloads can show, the clearest first. Any other kind of anomaly matches only itself."""
_VAGUE_KINDS: Final = ("counter-too-high", "counter-too-low", "members-differ", "not-linearizable")
"""These do not say which request went wrong, so almost any bug can cause them."""


class BugKey(NamedTuple):
    """What tells bugs apart in a list. It has no evidence, and nothing that varies between the runs of one bug."""

    symptom: tuple[str, ...]
    trigger: str = ""
    """The class of fault that it needs. Only a search of real nodes separates bugs by that."""
    forms: tuple[str, ...] = ()
    system: str = ""
    pattern: str = ""
    """An expected failure never has the key of an unexpected one."""


class Failure(msgspec.Struct, frozen=True, order=True):
    """The signature of one symptom. A field that a run left empty is unknown."""

    system: str
    workload: str
    """Empty for checkers that examine the whole run."""
    checker: str
    kind: str
    """The kind of anomaly, such as stale-read."""
    rule: str = ""
    """The id of the violated invariant, if the root cause is known."""
    pattern: str = ""
    """The `--expected` pattern that covered the failure in its run. Unexpected failures are never merged with it."""
    id: str = ""
    """Derived: the violated invariant, or else the workload and the kind. Titles may change, but ids do not."""
    site: str = ""
    """The error and the location of a crash. A crash without one matches any other."""
    cannot_restart: bool = False
    """True if the crash kept its server from ever starting again. That depends on the run's restarts, so it is no
    part of the key or the title."""
    trigger: str = ""
    """The class of fault that it needs (triggers.py). Only the bugs of a search have one."""
    forms: tuple[str, ...] = ()
    """The client's forms without which it did not recur. Only a reduced bug has any."""
    lost: bool = False
    """True for a stale read whose write never came back. It counts as a lost write, but keeps its id."""

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "id", self.rule or ":".join(filter(None, (self.workload, self.kind))))

    @property
    def qualified_checker(self) -> str:
        """The checker's name in a verdict, such as "register: linearizable"."""
        return ": ".join(filter(None, (self.workload, self.checker)))

    @property
    def certain_site(self) -> str:
        """The site without a last log line, which may be unrelated to the exit."""
        return LAST_WORDS.sub(r"\1 without an error message", self.site)

    @property
    def symptom(self) -> tuple[str, ...]:
        """What went wrong, whichever checker has noticed it. The symptom of a crash is its site."""
        if self.rule or self.site:
            return self.rule, self.site
        workload = "" if self.kind in FAILED_WRITES else self.workload
        return workload, _SYNONYMS.get(self.shown_kind, self.shown_kind)

    @property
    def is_invariant(self) -> bool:
        return self.rule not in ("", CRASH)

    @property
    def is_only_logged(self) -> bool:
        """True if a node has only logged a line that the user calls a failure. It may well be running."""
        return self.kind == NODE_FAILED and not self.rule

    @property
    def shown_kind(self) -> str:
        return "lost-write" if self.lost else self.kind

    @property
    def name(self) -> tuple[str, ...]:
        """The symptom without the site of a crash, which may be unknown."""
        return (self.system, self.rule) if self.rule else (self.system, *self.symptom)

    @property
    def key(self) -> BugKey:
        return BugKey(self.symptom, self.trigger, self.forms, self.system, self.pattern)

    def __str__(self) -> str:
        what = f"{invariant_title(self.rule)} ({self.kind})" if self.rule else self.kind
        return f"{what}, {self.workload or self.checker}"


class Harm(IntEnum):
    """What a failure does to the system's users, the worst first."""

    WRONG_DATA = 0
    CANNOT_RESTART = 1
    CRASH = 2
    UNAVAILABILITY = 3


def harm_of(failure: Failure) -> Harm:
    if failure.rule == CRASH or failure.kind == NODE_FAILED:
        return Harm.CANNOT_RESTART if failure.cannot_restart else Harm.CRASH
    if failure.checker == AVAILABILITY or failure.kind in (STUCK_NODE, NO_RECOVERY, STALLED, NO_PROGRESS):
        return Harm.UNAVAILABILITY
    return Harm.WRONG_DATA


class Severity(NamedTuple):
    """A sort key that puts the worst failure first."""

    is_exotic: bool
    """True if it needs a fault that is unlikely in production."""
    harm: Harm
    fault_rarity: int


def severity(failure: Failure, circumstance: str = "", *, is_exotic: bool = False) -> Severity:
    return Severity(is_exotic, harm_of(failure), RARITY.get(circumstance, RARITY[NETWORK_OR_PROCESS]))


class ObservedFailure(msgspec.Struct, frozen=True, omit_defaults=True):
    """One symptom in a run, with the text of its clearest anomaly."""

    failure: Failure
    text: str = msgspec.field(default_factory=str)  # with a factory it is always stored, and part of digests
    group: int = 0
    """Symptoms of the same bug in a run share this number."""
    cause: str = ""
    """Only the first symptom of a group has the cause, and the `events` that led to it."""
    returned: bool = False
    """True if the value that the anomaly calls lost was read again."""
    events: tuple[Claim, ...] = ()
    brief: str = ""
    """What broke and how much, if that differs from `text`."""
    unacknowledged: bool = False
    """True if the write that the anomaly calls lost was read, but never acknowledged."""
    deleted: bool = False
    """True if the anomaly is the return of a deleted value, for which checkers have several names."""
    after: tuple[str, ...] = ()
    """On real nodes, what it came after, such as "failover" and "partition" (triggers.py)."""
    classes: tuple[str, ...] = ()
    """The classes of those faults, if they are known."""
    has_leader: bool | None = None
    """Whether a node claimed to lead during an outage, if that is known."""
    forms: tuple[str, ...] = ()
    """The client's forms that its operations used. It need not depend on them."""
    errors: tuple[str, ...] | None = None
    """The errors that clients and logs repeated during an outage. None if that is not known."""
    established: str = ""
    """The beginning of `cause` that is more than context."""
    suspected: bool = False
    """True if no experiment has confirmed the class of trigger in its signature."""
    names_forms: bool = False
    """False if `forms` is empty only because no operation shows it, or its client has none."""
    episode: int | None = None
    """In a search, the position of the episode that is likeliest to have caused it."""
    has_one_suspect: bool = False
    """True if one of its anomalies has related faults in just one episode."""
    hides_others: bool = False
    """True if it kept its run from showing other failures."""
    limit: Limit | None = None
    """The limit of the servers' settings that explains it."""
    kept_forms: tuple[str, ...] = ()
    """For a bug that a search has reduced, the forms that its schedule still uses. It may not need them."""

    @property
    def observation(self) -> ObservedFailure:
        """The part that `compare` looks at, which is equal for the like anomalies of any run."""
        return ObservedFailure(
            self.failure,
            returned=self.returned,
            classes=self.classes,
            has_leader=self.has_leader,
            forms=self.forms,
            errors=self.errors,
        )

    @property
    def harm(self) -> str:
        """Empty for a crash, which its site identifies, and for an anomaly that belongs to one workload."""
        if harm_of(self.failure) is Harm.UNAVAILABILITY:
            return OUTAGE
        harms = (harm for harm, kinds in KINDS_BY_HARM.items() if self.failure.shown_kind in kinds)
        return STALE if self.returned and self.failure.kind != DELETED_VALUE else next(harms, "")

    @property
    def is_vague(self) -> bool:
        return self.failure.kind in _VAGUE_KINDS and not self.failure.rule

    @property
    def obscurity(self) -> tuple[bool, int]:
        """A sort key that puts first what is easiest to understand, and to tell from other bugs."""
        harms = [*KINDS_BY_HARM]
        return self.is_vague, harms.index(self.harm) if self.harm in harms else len(harms)

    @property
    def explanation(self) -> dict[str, str]:
        """The parts of `cause` by their labels, "Cause" and "Context". Empty if it only repeats the text."""
        parts = {"Cause": self.established, "Context": self.cause.removeprefix(self.established).removeprefix(". ")}
        return {label: text for label, text in parts.items() if text not in ("", self.text)}

    @property
    def description(self) -> str:
        """Words such as "lost after a power failure"."""
        title = replace(self, failure=replace(self.failure, trigger="")).title
        when = " or ".join("without any fault" if each == NO_FAULT else describe(each) for each in self.classes)
        expected = " (expected)" if self.failure.pattern else ""
        leader = " without a leader" if self.has_leader is False else ""
        return title + leader + (f", {plain(when, 200)}" if when else "") + expected

    @property
    def title(self) -> str:
        """The name of the failure in every summary, report, list and JUnit file."""
        return failure_title(self.failure, suspected=self.suspected, name=self._name_from_evidence())

    def _name_from_evidence(self) -> str:
        """What a checker calls lost may have been read again, or never acknowledged."""
        kind = self.failure.shown_kind
        if self.deleted:
            return kind_title(DELETED_VALUE)
        if kind not in _LOST_THINGS:
            return ""
        if self.unacknowledged:
            return "dirty read"
        return f"temporarily missing {_LOST_THINGS[kind]}".rstrip() if self.returned else ""


@dataclass(frozen=True)
class FailureGroup:
    """The symptoms of one bug. The clearest symptom comes first and gives the group its name."""

    evidence: tuple[ObservedFailure, ...]

    @property
    def primary(self) -> Failure:
        return self.evidence[0].failure

    @property
    def key(self) -> BugKey:
        """Two bugs with the same signature differ if their schedules use different client forms."""
        return self.primary.key._replace(forms=self.kept_forms or self.primary.forms)

    @property
    def kept_forms(self) -> tuple[str, ...]:
        return self.evidence[0].kept_forms

    @property
    def symptoms(self) -> tuple[Failure, ...]:
        return tuple(observed.failure for observed in self.evidence)

    @property
    def cannot_restart(self) -> bool:
        return any(symptom.cannot_restart for symptom in self.symptoms)

    @property
    def text(self) -> str:
        return self.evidence[0].text

    @property
    def cause(self) -> str:
        return self.evidence[0].cause

    @property
    def brief(self) -> str:
        return self.evidence[0].brief or self.text

    @property
    def events(self) -> tuple[Claim, ...]:
        return self.evidence[0].events

    @property
    def title(self) -> str:
        return self.evidence[0].title

    def with_suspected_trigger(self, suspected: bool) -> FailureGroup:
        first, *others = self.evidence
        return FailureGroup((replace(first, suspected=suspected and bool(self.primary.trigger)), *others))


def failure_title(signature: Failure, *, suspected: bool = False, name: str = "") -> str:
    """Returns a short name such as `stale read`, `"Vote persistence" violated` or `crash: bad checksum`.

    `name` takes the place of the kind of anomaly."""
    trigger = (
        f" ({plain(describe_guess(signature.trigger) if suspected else signature.trigger, 80)})"
        if signature.trigger
        else ""
    )
    trigger = with_forms_text(signature.forms) + trigger
    if signature.site:
        site = plain(signature.site, 400).removeprefix("was ")
        short = short_error(site, MAX_TITLE_CHARACTERS)
        error = site if short == site else _TRAILING_VARIABLE.sub("", short)  # do not end on a masked number
        return f"crash{trigger}: {error}"
    if signature.rule:
        return f'"{plain(invariant_title(signature.rule), 200)}" violated{trigger}'
    if name:
        return name + trigger
    name = "failure logged" if signature.is_only_logged else kind_title(signature.shown_kind)
    # A user's check gives its own name, which says what should hold, to its anomalies.
    return (f'check "{name}" failed' if signature.kind == signature.checker else name) + trigger


def kind_title(kind: str) -> str:
    """Established names such as "G-single" keep their spelling."""
    return _KIND_TITLES.get(kind) or plain(kind if kind[:1].isupper() else kind.replace("-", " "), 60)
