"""Failure signatures, and the grouping of anomalies by root cause.

One bug usually trips several checkers. This file defines three types, reads them from a verdict, and groups them:

    Failure           the signature of one symptom. It has no seed, key or time, so it can be compared across runs
    ObservedFailure   a signature with its texts from one run
    FailureGroup      all symptoms of one bug, which users see as "one failure"

A signature's *name* is its system with the violated invariant or, if that is unknown, with the workload and the kind of
anomaly. Its *details* are the crash site and the trigger. Runs and releases differ in what they know, so two fields
*agree* if they are equal or one is unknown. Signatures are compared by:

    equal `group_key`   the name, details and `--expected` pattern are equal. This merges symptoms within a run
    equal `name_key`    the same, without the pattern
    equal `symptom`     the same thing went wrong, whatever the system, checker and trigger. Searches use this
    `has_name_of`       the name is equal and the details agree, as when two checkers find one invariant violated
    `may_be`            the checker and kind are equal, and the invariant and details agree, as when two runs have a
                        stale read and only one knows why

Groups build on these: `includes` looks for one symptom, `matches` compares across nights, and `is_same` within one.
A `run` argument is the content of run.json, of which only the system's name is used.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from operator import attrgetter
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.cluster.progress import STALLED
from raftstorm.checkers.cluster.silences import NO_RECOVERY, STUCK_NODE
from raftstorm.checkers.raft_invariants import invariant_title
from raftstorm.checkers.servers.stack_traces import innermost, short_error
from raftstorm.checkers.traces.polled_invariants import NAME as RAFT_POLLS
from raftstorm.results.analysis.cause.direct_violations import (
    CANNOT_RESTART,
    CRASH,
    INDEX_CHECKERS,
    NODE_FAILED,
    OLD_INDEX_KINDS,
    SIMULATION,
    crash_error,
    first_words,
)
from raftstorm.results.analysis.sent_requests import forms_of, with_forms_text
from raftstorm.results.analysis.triggers import (
    CLASSES,
    MISSED_DELETE,
    NETWORK_OR_PROCESS,
    RARITY,
    UNACKNOWLEDGED,
    UNKNOWN,
    circumstances_of,
    class_of,
)
from raftstorm.results.storage.claims import Cause, Claim
from raftstorm.results.storage.stored_verdict import (
    AVAILABILITY,
    AnyVerdict,
    StoredAnomaly,
    StoredVerdict,
    decode_verdict,
)
from raftstorm.results.storage.untrusted_values import listing, mapping, plain, whole

MAX_TITLE_CHARACTERS: Final = 80
DELETED_VALUE: Final = "deleted-value"
"""The symptom that a deleted value has returned. Checkers have several names for that, so a search adds this one."""
QUEUE_CHECKER: Final = "total-queue"
FAILED_WRITES: Final = frozenset({"read-of-failed-write", "element-of-failed-add"})
_SYNONYMS: Final = {
    "element-of-failed-add": "read-of-failed-write",
    "counter-too-low": "counter-too-high",
    "lost-element": "lost",
}
"""Kinds of anomaly that count as one symptom. Which of them a bug causes depends on chance: on the request that it hit,
on the sign of an amount, or on which checker reports it first."""
_EARLIER_EXIT_SITE: Final = re.compile(r"exited with code [1-9]\d*")
"""Earlier releases gave this site to crashes whose error they did not recognize."""
_LAST_WORDS: Final = re.compile(r"^(exit code \d+) after logging .*")
_TRAILING_VARIABLE: Final = re.compile(r" \S*#\S*$")
_KIND_TITLES: Final = {
    DELETED_VALUE: "deleted value returned",
    "not-read-your-writes": "read-your-writes violation",
    "not-monotonic-reads": "monotonic-reads violation",
    "not-monotonic-writes": "monotonic-writes violation",
    "not-writes-follow-reads": "writes-follow-reads violation",
}
_NO_CAUSE: Final = Cause(rule="", text="", claims=())


class Failure(msgspec.Struct, frozen=True, order=True):
    """The signature of one symptom. A field that a run or an earlier release left empty is unknown."""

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
    """The error and the location of a crash. Earlier releases stored none, and such a crash matches any other."""
    cannot_restart: bool = False
    """True if the crash kept its server from ever starting again. It does not tell two failures apart."""
    trigger: str = ""
    """The class of fault that it needs (triggers.py). Only the bugs of a search have one."""
    forms: tuple[str, ...] = ()
    """The client's forms without which it did not recur. Only a reduced bug has any."""

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "id", self.rule or ":".join(filter(None, (self.workload, self.kind))))

    def may_be(self, other: Failure) -> bool:
        """Returns True if one checker reported both as the same kind of anomaly, and no known detail differs."""
        report_of = attrgetter("system", "workload", "checker", "kind")
        return report_of(self) == report_of(other) and _agree(self.rule, other.rule) and self._details_agree(other)

    def has_name_of(self, other: Failure) -> bool:
        """Returns True if both have the same name, whichever checkers reported them, and no known detail differs."""
        return self._name == other._name and self._details_agree(other)

    def _details_agree(self, other: Failure) -> bool:
        is_same_exit = self.site == other.certain_site or self.certain_site == other.site
        sites_agree = is_same_exit or _agree(self._known_site, other._known_site)
        forms_agree = _agree("+".join(self.forms), "+".join(other.forms))
        return sites_agree and forms_agree and _triggers_agree(self.trigger, other.trigger)

    def is_other_crash_than(self, other: Failure) -> bool:
        """Returns True if two crashes differ in more than a reworded message or moved code can explain."""
        if _LAST_WORDS.match(self.site) and _LAST_WORDS.match(other.site):
            return self.certain_site != other.certain_site
        error, _, location = self.site.rpartition(" at ")
        other_error, _, other_location = other.site.rpartition(" at ")
        return bool(error and other_error) and error != other_error and location != other_location

    @property
    def certain_site(self) -> str:
        """The site as release 0.9 stored it: without a last log line, which may be unrelated to the exit."""
        return _LAST_WORDS.sub(r"\1 without an error message", self.site)

    @property
    def _known_site(self) -> str:
        return "" if _EARLIER_EXIT_SITE.fullmatch(self.site) else innermost(self.site)

    @property
    def symptom(self) -> tuple[str, ...]:
        """What went wrong, whichever checker has noticed it. The symptom of a crash is its site."""
        if self.rule or self.site:
            return self.rule, self.site
        workload = "" if self.kind in FAILED_WRITES else self.workload
        return workload, _SYNONYMS.get(self.kind, self.kind)

    @property
    def name_key(self) -> tuple[str, ...]:
        """The name, with the crash site, the trigger and the forms if they are known."""
        return (*self._name, *filter(None, (self.site, self.trigger)), *self.forms)

    @property
    def _name(self) -> tuple[str, ...]:
        return (self.system, self.rule) if self.rule else (self.system, self.workload, self.kind)

    @property
    def group_key(self) -> tuple[str, ...]:
        """Identifies a bug. An expected failure never has the key of an unexpected one."""
        return (*self.name_key, self.pattern) if self.pattern else self.name_key

    def __str__(self) -> str:
        what = f"{invariant_title(self.rule)} ({self.kind})" if self.rule else self.kind
        return f"{what}, {self.workload or self.checker}"


def _agree(one: str, other: str) -> bool:
    """Returns True if two fields are equal, or if either is unknown."""
    return one == other or not one or not other


def _triggers_agree(one: str, other: str) -> bool:
    if _agree(one, other) or UNKNOWN in (one, other):
        return True
    # For a network or process fault, earlier releases stored a term such as "failover" instead of the class.
    has_earlier_term = one not in CLASSES or other not in CLASSES
    return has_earlier_term and NETWORK_OR_PROCESS in (one, other)


class Harm(IntEnum):
    """What a failure does to the system's users, the worst first."""

    WRONG_DATA = 0
    CANNOT_RESTART = 1
    CRASH = 2
    UNAVAILABILITY = 3


def harm_of(failure: Failure) -> Harm:
    if failure.rule == CRASH or failure.kind == NODE_FAILED:
        return Harm.CANNOT_RESTART if failure.cannot_restart else Harm.CRASH
    if failure.checker == AVAILABILITY or failure.kind in (STUCK_NODE, NO_RECOVERY, STALLED):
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
    text: str
    group: int = 0
    """Symptoms of the same bug in a run share this number. 0 means that they were stored without grouping."""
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

    @property
    def title(self) -> str:
        """The name of the failure in every summary, report, list and JUnit file."""
        kind = DELETED_VALUE if self.deleted else self.failure.kind
        title = failure_title(msgspec.structs.replace(self.failure, kind=kind))
        if self.unacknowledged:
            return re.sub(r"^lost \w+", "dirty read", title)
        return title.replace("lost", "temporarily missing", 1) if self.returned else title


@dataclass(frozen=True)
class FailureGroup:
    """The symptoms of one bug. The clearest symptom comes first and gives the group its name."""

    evidence: tuple[ObservedFailure, ...]

    @property
    def primary(self) -> Failure:
        return self.evidence[0].failure

    @property
    def symptoms(self) -> tuple[Failure, ...]:
        return tuple(observed.failure for observed in self.evidence)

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

    def matches(self, other: FailureGroup) -> bool:
        """Returns True if two groups, usually from different runs, can be the same bug."""
        return self.primary.has_name_of(other.primary) or self.includes(other.primary) or other.includes(self.primary)

    def is_same(self, other: FailureGroup) -> bool:
        """Like `matches`, but stricter, for the runs of one night.

        A failure with a trigger comes from a search, which has already separated its bugs. Its key must be equal."""
        if self.primary.trigger or other.primary.trigger:
            return self.primary.group_key == other.primary.group_key
        return self.primary.pattern == other.primary.pattern and self.matches(other)

    def includes(self, symptom: Failure) -> bool:
        return any(map(symptom.may_be, self.symptoms))


def failure_title(signature: Failure) -> str:
    """Returns a short name such as `stale read`, `"Vote persistence" violated` or `cannot restart: bad checksum`."""
    trigger = f" ({plain(signature.trigger, 80)})" if signature.trigger else ""
    trigger = with_forms_text(signature.forms) + trigger
    if signature.site:
        site = plain(signature.site, 400).removeprefix("was ")
        short = short_error(site, MAX_TITLE_CHARACTERS)
        error = site if short == site else _TRAILING_VARIABLE.sub("", short)  # do not end on a masked number
        return f"{'cannot restart' if signature.cannot_restart else 'crash'}{trigger}: {error}"
    if signature.rule:
        return f'"{plain(invariant_title(signature.rule), 200)}" violated{trigger}'
    # A node that has failed without violating crash freedom has only logged a line that the user calls a failure.
    name = "failure logged" if signature.kind == NODE_FAILED else kind_title(signature.kind)
    # A user's check gives its own name, which says what should hold, to its anomalies.
    return (f'check "{name}" failed' if signature.kind == signature.checker else name) + trigger


def kind_title(kind: str) -> str:
    """Established names such as "G-single" keep their spelling."""
    return _KIND_TITLES.get(kind) or plain(kind if kind[:1].isupper() else kind.replace("-", " "), 60)


# Reading the symptoms from a verdict


def failure(system: str, anomaly: StoredAnomaly, rule: str = "") -> Failure:
    """Returns the signature of an anomaly from verdict.json, where checkers are named "workload: checker"."""
    workload, _, name = plain(anomaly.checker, 200).rpartition(": ")
    rule = plain(anomaly.details.get("rule") or rule, 80)
    if not rule and anomaly.checker == SIMULATION:
        rule = first_words(plain(anomaly.text, 400))
    return Failure(system, workload, name, plain(anomaly.kind or "invalid", 80), rule, anomaly.expected)


def crash_sites(anomalies: Sequence[StoredAnomaly]) -> dict[int, str]:
    """Maps the positions of crashes to their sites."""
    exits = [anomaly.details for anomaly in anomalies if len(listing(anomaly.details.get("log_range"))) == 2]

    def site_of(crash: Mapping[str, Any]) -> object:
        """An error that a process logged takes the site of the exit that ended the process."""
        for exited in exits:
            first_line, last_line = (whole(number) or 0 for number in exited["log_range"])
            if exited.get("node") == crash.get("node") and first_line <= (whole(crash.get("line")) or 0) <= last_line:
                return exited.get("site")
        return crash["site"]

    return {
        position: plain(site_of(anomaly.details), 400)
        for position, anomaly in enumerate(anomalies)
        if anomaly.kind == NODE_FAILED and anomaly.details.get("site")
    }


class _Anomaly(NamedTuple):
    observed: ObservedFailure
    operations: list[int]
    circumstance: str
    position: int


def _anomalies(run: Mapping[str, Any], verdict: StoredVerdict) -> Iterator[_Anomaly]:
    """Yields every anomaly, starting with the clearest example of each cause."""
    system = plain(mapping(run.get("options")).get("system") or "raft", 80)
    causes = {position: cause for cause in verdict.causes for position in cause.anomalies}
    sites = crash_sites(verdict.anomalies)
    positions = range(len(verdict.anomalies))
    clearest = [position for cause in verdict.causes for position in cause.anomalies[:1] if position in positions]
    for position in dict.fromkeys([*clearest, *positions]):
        anomaly, cause = verdict.anomalies[position], causes.get(position, _NO_CAUSE)
        signature = failure(system, anomaly, cause.rule)
        if cause.rule == CRASH and position in sites:
            cannot_restart = cause.circumstance == CANNOT_RESTART
            signature = msgspec.structs.replace(signature, site=sites[position], cannot_restart=cannot_restart)
        observed = _with_texts(signature, position, verdict, cause)
        yield _Anomaly(observed, anomaly.operations, cause.circumstance, position)


def _with_texts(signature: Failure, position: int, verdict: StoredVerdict, cause: Cause) -> ObservedFailure:
    anomaly = verdict.anomalies[position]
    text = plain(anomaly.text, 1200)
    brief = brief_text(anomaly) + amount_of(anomaly, verdict, cause)
    explanation = _explanation(cause, position)
    return ObservedFailure(
        signature,
        text,
        cause="" if cause.is_missing else explanation,
        returned="returned_ns" in anomaly.details and not signature.rule,
        deleted=bool(anomaly.details.get(MISSED_DELETE)),
        unacknowledged=UNACKNOWLEDGED in anomaly.details,
        events=cause.events if explanation else (),
        brief="" if brief == text else brief,
    )


def brief_text(anomaly: StoredAnomaly) -> str:
    """Returns what broke, without the latest fault before a crash or the listing of a cycle's transactions."""
    if how := anomaly.details.get("how"):  # how a server's process ended, such as "exited with code 1"
        ending = f"{anomaly.details.get('node')} {how} {anomaly.details.get('version_change', '')}".strip()
        return plain(": ".join(filter(None, (ending, crash_error(anomaly)))), 1200)
    if anomaly.kind in OLD_INDEX_KINDS:
        why = "That is invalid even if every value is right: such an outdated state can miss a write to this key"
        return plain(f"{anomaly.text}. {why}", 1200)
    if UNACKNOWLEDGED in anomaly.details:
        return plain(f"{anomaly.text}. The write that disappeared was never acknowledged", 1200)
    # Earlier releases stored no brief for a cycle, so its text is cut where the listing begins.
    return plain(anomaly.details.get("brief") or anomaly.text.partition(". T1 (process ")[0], 1200)


def amount_of(anomaly: StoredAnomaly, verdict: StoredVerdict, cause: Cause | None) -> str:
    """Returns a suffix such as " (one of 40)". A verdict lists few anomalies, so the checker or cause counts them."""
    for result in verdict.checkers:
        count = result.counts.get(anomaly.kind, 0)
        if result.checker == anomaly.checker and count > 1:
            text_has_count = result.checker.endswith(QUEUE_CHECKER) and anomaly.kind == "lost"
            return "" if text_has_count else f" (one of {count:,})"
    burst = next((claim for claim in cause.claims if claim.count), None) if cause else None
    return f" (at least {burst.count:,} {plain(burst.fact, 40).replace('-', ' ')})" if burst else ""


def _explanation(cause: Cause, position: int) -> str:
    """Returns the first sentences of a cause, if they apply to the anomaly at this position.

    A known cause applies to all its anomalies. An unknown one can only list the events before its clearest anomaly."""
    applies = cause.is_known or (cause.account and position == cause.anomalies[0])
    if not applies:
        return ""
    return plain(cause.text if cause.brief == cause.claims else "".join(claim.text for claim in cause.brief), 4000)


def signatures(run: Mapping[str, Any], verdict: StoredVerdict) -> dict[int, Failure]:
    """Maps the position of each anomaly in a verdict to its signature."""
    return {anomaly.position: anomaly.observed.failure for anomaly in _anomalies(run, verdict)}


def titles(verdict: StoredVerdict) -> dict[int, str]:
    """Maps the position of each anomaly in a verdict to the title of the failure to which it belongs."""
    groups = failure_groups({}, verdict)
    by_symptom = {each: group.title for group in groups for each in group.symptoms}
    by_symptom |= {group.primary: group.title for group in groups}
    return {
        each.position: by_symptom.get(each.observed.failure, each.observed.title) for each in _anomalies({}, verdict)
    }


def examples_of(wanted: Failure, verdict: StoredVerdict) -> dict[int, ObservedFailure]:
    """Returns the anomalies with a symptom by their positions, the clearest first.

    If some have the wanted trigger or forms, the others are left out. Only the clearest of a cause keeps its text."""
    clearest = {position for cause in verdict.causes for position in cause.anomalies[:1]}
    examples, of_class = {}, {}
    for observed, _, _, position in _anomalies({}, verdict):
        anomaly = verdict.anomalies[position]
        is_deleted_value = wanted.kind == DELETED_VALUE and anomaly.details.get(MISSED_DELETE)
        if is_deleted_value or observed.failure.symptom == wanted.symptom:
            unexplained = msgspec.structs.replace(observed, cause="", events=())
            examples[position] = observed if position in clearest else unexplained
            if class_of(circumstances_of(anomaly)) == wanted.trigger:
                of_class[position] = examples[position]
    found = of_class or examples
    return {at: each for at, each in found.items() if {*wanted.forms} <= {*forms_of(verdict.anomalies[at])}} or found


def texts_by_failure(run: Mapping[str, Any], verdict: AnyVerdict) -> dict[Failure, list[str]]:
    """Maps each symptom of a stored run to the texts of all its anomalies, clearest first."""
    texts: dict[Failure, list[str]] = {}
    for anomaly in _anomalies(run, decode_verdict(verdict)):
        texts.setdefault(anomaly.observed.failure, []).append(anomaly.observed.text)
    return texts


def causes_by_failure(run: Mapping[str, Any], verdict: StoredVerdict) -> dict[Failure, str]:
    """Maps each symptom whose root cause is known to its explanation."""
    return {observed.failure: observed.cause for observed, *_ in _anomalies(run, verdict) if observed.cause}


# Grouping the symptoms by bug


def failure_groups(run: Mapping[str, Any], verdict: AnyVerdict) -> list[FailureGroup]:
    """Groups the anomalies of one run by bug: first the unexpected ones, and then those of each `--expected` pattern.

    1. An anomaly with a violated invariant starts as a group of its own. The others are grouped if they are related.
    2. Groups with the same key are merged.
    3. Groups that are only consequences of a crash or a stall are folded into it."""
    by_pattern: dict[str, list[_Anomaly]] = {"": []}
    for anomaly in _anomalies(run, decode_verdict(verdict)):
        by_pattern.setdefault(anomaly.observed.failure.pattern, []).append(anomaly)
    result = []
    for anomalies in by_pattern.values():
        groups = [FailureGroup((anomaly.observed,)) for anomaly in anomalies if anomaly.observed.failure.rule]
        groups += _group_related([anomaly for anomaly in anomalies if not anomaly.observed.failure.rule])
        result += _fold_consequences(merge_groups(groups))
    return result


def _group_related(anomalies: Sequence[_Anomaly]) -> list[FailureGroup]:
    """Groups the anomalies that share a circumstance or a wrong operation, directly or through others.

    The last operation of an anomaly is the one that went wrong. So the anomalies with the operations [1, 5] and [5, 9]
    are related, but [1, 5] and [1, 7] are not: one acknowledged write can be the witness for two unrelated bugs."""
    # Anomalies in values are easier to understand than anomalies in log indexes, so they come first and name a group.
    anomalies = sorted(anomalies, key=lambda anomaly: anomaly.observed.failure.checker in INDEX_CHECKERS)
    ending_with = {max(anomaly.operations): index for index, anomaly in enumerate(anomalies) if anomaly.operations}
    with_circumstance = {anomaly.circumstance: index for index, anomaly in enumerate(anomalies)}
    labels = list(range(len(anomalies)))  # anomalies with the same label are in the same group
    for index, anomaly in enumerate(anomalies):
        related = [ending_with[operation] for operation in anomaly.operations if operation in ending_with]
        if anomaly.circumstance:
            related.append(with_circumstance[anomaly.circumstance])
        if merged_labels := {labels[other] for other in related} - {labels[index]}:
            labels = [labels[index] if label in merged_labels else label for label in labels]
    groups: dict[int, list[ObservedFailure]] = {}
    for label, anomaly in zip(labels, anomalies, strict=True):
        groups.setdefault(label, []).append(anomaly.observed)
    return [FailureGroup(tuple(symptoms)) for symptoms in groups.values()]


def combine_groups(groups: Iterable[FailureGroup]) -> FailureGroup:
    """Returns a group with all the symptoms, named after the first."""
    evidence: dict[Failure, ObservedFailure] = {}
    for group in groups:
        for observed in group.evidence:
            evidence.setdefault(observed.failure, observed)
    return FailureGroup(tuple(evidence.values()))


def merge_groups(groups: Iterable[FailureGroup]) -> list[FailureGroup]:
    """Merges the groups with the same key, in order of first appearance.

    A group without a violated invariant is dropped if another makes it redundant."""
    by_key: dict[tuple[str, ...], list[FailureGroup]] = {}
    for group in groups:
        by_key.setdefault(group.primary.group_key, []).append(group)
    merged = [*map(combine_groups, by_key.values())]
    for group in [group for group in reversed(merged) if not group.primary.rule]:
        if any(_makes_redundant(other, group) for other in merged if other is not group):
            merged.remove(group)
    return merged


def _makes_redundant(kept: FailureGroup, dropped: FailureGroup) -> bool:
    # A violation that polls have shown already has the anomalies that followed it. Any other may be a second bug.
    if (dropped.cause and not kept.cause) or kept.primary.checker == RAFT_POLLS:
        return False
    # Sharing some symptoms is not enough: stale reads and lost writes both make log indexes go back.
    return kept.is_same(dropped) and all(kept.includes(symptom) for symptom in dropped.symptoms)


def is_simulated_stall(symptom: Failure) -> bool:
    """Returns True if the simulator found that the cluster made no progress."""
    return symptom.checker == SIMULATION and symptom.kind == "liveness"


def _fold_consequences(groups: Sequence[FailureGroup]) -> list[FailureGroup]:
    """Folds the stalls and failed final checks of one run into its crash, or else into its first stall.

    A node that cannot restart keeps the cluster from healing, and a cluster that is stuck fails every later check."""
    stalls = [group for group in groups if is_simulated_stall(group.primary)]
    crashes = [group for group in groups if group.primary.rule == CRASH]
    if not crashes and not stalls:
        return [*groups]
    root = crashes[0] if crashes else stalls[0]

    def is_consequence(group: FailureGroup) -> bool:
        if group is root or group.primary.pattern != root.primary.pattern:
            return False
        return is_simulated_stall(group.primary) or group.primary.kind == "quiescence"  # a failed final check

    combined = combine_groups([root, *filter(is_consequence, groups)])
    return [combined if group is root else group for group in groups if not is_consequence(group)]


def flatten_groups(groups: Iterable[FailureGroup]) -> tuple[ObservedFailure, ...]:
    """Converts the groups of one run to the list of symptoms that journals store."""
    symptoms = []
    for number, group in enumerate(groups, start=1):
        for position, observed in enumerate(group.evidence):
            kept = observed if position == 0 else msgspec.structs.replace(observed, cause="", events=())
            symptoms.append(msgspec.structs.replace(kept, group=number))
    return tuple(symptoms)


def restore_groups(symptoms: Iterable[ObservedFailure]) -> list[FailureGroup]:
    """Undoes `flatten_groups`.

    Earlier releases stored no group numbers, so those symptoms are grouped by signature. They also stored consequences
    as failures of their own, which are folded here."""
    groups: dict[object, list[ObservedFailure]] = {}
    for observed in symptoms:
        groups.setdefault(observed.group or observed.failure.group_key, []).append(observed)
    return _fold_consequences([FailureGroup(tuple(evidence)) for evidence in groups.values()])
