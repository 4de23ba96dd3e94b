"""Checks a set by following each element through the history, like Jepsen's set-full.

An element is *known* once an add of it is acknowledged or a read returns it. It is then classified:

- stable: every later read contains it.
- stale: a later read missed it, but it reappeared. This is a violation if reads must be linearizable.
- lost: a later read missed it, and it never reappeared. If reads must be linearizable, an element that most nodes still
  return after the last fault is only stale, whichever node happened to be read last.
- never read: no read began after it was known, or its add was indeterminate and never observed.

It is also a violation if a read contains an element that had not been added, contains one twice, or resurrects one
whose removal was acknowledged. set_observations.py defines when a remove explains a missing element. Elements are
checked separately; without removes, this is all that linearizability implies for each one.

Arrays are indexed by element id. `SetObservations.numbers` maps each element to its id, in the order of the ids.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable, Iterable
from dataclasses import dataclass
from typing import Any, Final

import numpy as np

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.fault_intervals import HEAL
from raftstorm.checkers.coverage.stats import quantiles
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import at, value
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Description, Findings, as_scalar, times
from raftstorm.checkers.invariants.set_observations import NEVER, NO_TIME, Numbers, SetObservations
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.per_key import by_key
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "Added elements stay until they are removed, and reads contain no unexpected or duplicate elements."
STRICT: Final = " A read that begins after an add was acknowledged sees it."
MAX_WORST: Final = 8
LAST_ROUNDS: Final = 10


@dataclass(frozen=True)
class SetFull:
    """Checks sets for lost and unexpected elements. If `linearizable`, stale reads are invalid too."""

    linearizable: bool = True
    name: str = "set-full"
    unsettled_keys: Collection[str | None] = ()
    """The keys whose missing elements may still arrive, and so are not reported as lost."""

    def check(self, recording: Recording, budget: Budget) -> Result:
        findings, tally = Findings(), _Tally()
        checked = 0
        nemesis = recording.history.nemesis
        is_healed = any(event.f == HEAL for event in nemesis)
        for key, operations in by_key(recording.history.operations).items():
            observations = SetObservations(operations, budget)
            checked += observations.reads
            held: Collection[Hashable] = ()
            if self.linearizable and is_healed:  # the node that was read last may lack an element that most nodes have
                held = _held_by_most_nodes(operations, since=nemesis[-1].index)
            elif is_healed:
                held = _held_by_some_replica(operations, since=nemesis[-1].index)
            outcomes = Outcomes(observations, held)
            tally.count(key, observations, outcomes)
            reporter = _Reporter(findings, key, observations, outcomes)
            reporter.report_all(self.linearizable, is_settled=key not in self.unsettled_keys)
        return findings.result(
            self.name,
            GUARANTEE + (STRICT if self.linearizable else ""),
            operations=checked,
            unknown=_unknown_reason(checked, tally),
            **tally.details(),
        )


def _unknown_reason(reads: int, tally: _Tally) -> str | None:
    if not reads:
        return "no set was read"
    if tally.counts["elements"] and not tally.counts["stable"] and not tally.counts["stale"]:
        return "no element was seen by any read"
    return None


def _held_by_most_nodes(operations: Iterable[Operation], since: int) -> set[Hashable]:
    """Returns the elements in most of the nodes' last reads, counting only the reads that began after an event."""
    reads = (op for op in operations if op.invoked > since and op.f == "read" and op.outcome is EventType.OK)
    last_reads = {op.node: op.value for op in reads if isinstance(op.value, list)}
    if len(last_reads) < 2:
        return set()
    holders = Counter[Hashable]()
    for elements in last_reads.values():
        holders.update(set(map(canonical, elements)))
    return {element for element, count in holders.items() if count > len(last_reads) / 2}


def _held_by_some_replica(operations: Iterable[Operation], since: int) -> set[Hashable]:
    """Returns the elements in the last rounds of final reads. If another replica lacks one, it has not converged."""
    reads = [op for op in operations if op.invoked > since and op.invoke.final and isinstance(op.value, list)]
    last_rounds = reads[-LAST_ROUNDS * len({op.node for op in reads}) :]
    return {canonical(element) for read in last_rounds for element in read.value}


class Outcomes:
    """The classification of a set's elements, stored as boolean masks indexed by element id.

    The `held` elements are those that other nodes still have. They are not lost, even if the last read lacks them."""

    def __init__(self, observations: SetObservations, held: Iterable[Hashable] = ()) -> None:
        ids = observations.numbers
        # Each of the arrays named `..._at` holds an event index for each element, or NEVER.
        seen_at = observations.last_seen
        missed_at = observations.last_missing  # the last read that lacked the element although it had to be there
        was_missed = missed_at != NEVER
        is_still_present = seen_at >= missed_at
        held_ids = [ids[element] for element in held if element in ids]
        is_still_present[held_ids] = True

        self.lost = was_missed & ~is_still_present
        self.stale = was_missed & is_still_present
        self.stable = ~was_missed & (seen_at != NEVER)
        self.never_read = ~was_missed & (seen_at == NEVER)

        resurrected_at = observations.last_resurrected
        self.resurrected = resurrected_at != NEVER
        """The elements that a read returned after their removal."""
        self.permanently_resurrected = self.resurrected & (observations.last_absent < resurrected_at)
        """The resurrected elements that every later read contains too."""


class _Tally:
    """Element counts and latencies, aggregated over all sets."""

    def __init__(self) -> None:
        names = ("elements", "stable", "stale", "lost", "never_read", "unexpected", "duplicated", "back")
        self.counts = dict.fromkeys(names, 0)
        self._missed_for_ns: list[int] = []
        """For each element that was not lost, for how long reads missed it."""
        self._seen_for_ns: list[int] = []
        """For each lost element, for how long reads saw it."""
        self._worst: list[dict[str, Any]] = []
        """The stale elements that reads missed for longest."""

    def count(self, key: str | None, observations: SetObservations, outcomes: Outcomes) -> None:
        self.counts["elements"] += len(observations.numbers)
        for name in ("stable", "stale", "lost", "never_read"):
            self.counts[name] += int(getattr(outcomes, name).sum())
        self.counts["back"] += int(outcomes.resurrected.sum())  # stored results use this name
        self.counts["unexpected"] += len(observations.unexpected)
        self.counts["duplicated"] += len(observations.repeated)
        self._add_latencies(key, observations, outcomes)

    def _add_latencies(self, key: str | None, observations: SetObservations, outcomes: Outcomes) -> None:
        seen_for_ns = np.maximum(observations.last_seen_ns - observations.known_ns, 0)
        seen_for_ns[observations.last_seen_ns == NO_TIME] = 0
        self._seen_for_ns += seen_for_ns[outcomes.lost].tolist()

        missed_for_ns = np.maximum(observations.last_missing_ns - observations.known_ns, 0)
        missed_for_ns[~outcomes.stale] = 0
        self._missed_for_ns += missed_for_ns[outcomes.stale | outcomes.stable].tolist()

        worst_ids: Numbers = np.argsort(-missed_for_ns, kind="stable")[:MAX_WORST]
        elements = list(observations.numbers)
        for element_id in worst_ids:
            if outcomes.stale[element_id]:
                stale_ms = round(int(missed_for_ns[element_id]) / 1e6, 3)
                self._worst.append({"key": key, "element": as_scalar(elements[element_id]), "stale_ms": stale_ms})

    def details(self) -> dict[str, Any]:
        """Returns the statistics for the result.

        Latencies run from when an element was known to exist until it was last missed (stable) or last seen (lost).
        """
        return {
            **self.counts,
            "stable_latency": quantiles(self._missed_for_ns) if self._missed_for_ns else None,
            "lost_latency": quantiles(self._seen_for_ns) if self._seen_for_ns else None,
            "worst_stale": sorted(self._worst, key=lambda one: -one["stale_ms"])[:MAX_WORST],
        }


class _Reporter:
    """Reports the findings for one set."""

    def __init__(self, findings: Findings, key: str | None, observations: SetObservations, outcomes: Outcomes) -> None:
        self._findings = findings
        self._key = key
        self._observations = observations
        self._outcomes = outcomes
        self._elements = list(observations.numbers)
        """The elements, indexed by id."""

    def report_all(self, linearizable: bool, is_settled: bool) -> None:
        if is_settled:
            for element_id in np.flatnonzero(self._outcomes.lost):
                self._report_missing("lost", int(element_id), dates_loss=linearizable)
        if linearizable:
            for element_id in np.flatnonzero(self._outcomes.stale):
                self._report_missing("stale", int(element_id))
        # A stale read may return a removed element. If such reads are allowed, the element must also have stayed.
        resurrected = self._outcomes.resurrected if linearizable else self._outcomes.permanently_resurrected
        for element_id in np.flatnonzero(resurrected):
            self._report_resurrected(int(element_id))
        for element, read in self._observations.unexpected.values():
            text = f"process {read.process} saw {value(element)} {at(read.done_ns)}, which had not been added"
            self._findings.report("unexpected", text, read, key=self._key, element=element)
        self._report_duplicates()

    def _report_missing(self, kind: str, element_id: int, *, dates_loss: bool = False) -> None:
        element = self._elements[element_id]

        def describe() -> Description:
            read = last = self._read_invoked_at(int(self._observations.last_missing[element_id]))
            if dates_loss and not self._observations.removes:
                read = self._first_read_without(element_id) or last
            evidence = self._evidence_of_presence(element_id, read)
            late_ms = (read.invoke.time - evidence.done_ns) / 1e6
            reader = f"process {read.process}'s read, which began {at(read.invoke.time)}"
            text = f"{_describe_evidence(evidence, element)}, and {reader}"
            if kind == "lost":
                # The last read shows that it never returned, and joins this anomaly with that of linearizability.
                operations = (evidence, read) if read.invoked == last.invoked else (evidence, read, last)
                return f"{text}, did not see it, nor did any later read", operations
            return f"{text}, {late_ms:.1f} ms later, did not see it", (evidence, read)

        self._findings.add(kind, describe, key=self._key, element=as_scalar(element))

    def _report_resurrected(self, element_id: int) -> None:
        element = as_scalar(self._elements[element_id])

        def describe() -> Description:
            read = self._read_invoked_at(int(self._observations.last_resurrected[element_id]))
            evidence = self._evidence_of_absence(element_id, read)
            how = "removed" if evidence.f == "remove" else "read the set without"
            text = (
                f"process {evidence.process} {how} {value(element)} {at(evidence.done_ns)}, no add can have restored "
                f"it, yet process {read.process}'s read, which began {at(read.invoke.time)}, saw it"
            )
            return text, (evidence, read)

        self._findings.add("removed-but-seen", describe, key=self._key, element=element)

    def _report_duplicates(self) -> None:
        reported = set()  # every later read shows the same duplicate
        for read in self._observations.repeated:
            [(element, count)] = Counter(map(canonical, read.value)).most_common(1)
            if element not in reported:
                reported.add(element)
                shown = value(as_scalar(element))
                text = f"process {read.process}'s read {at(read.done_ns)} contains {shown} {times(count)}"
                self._findings.report("duplicated", text, read, key=self._key)

    # Supporting operations are looked up only for the findings that are described.

    def _read_invoked_at(self, invoked: int) -> Operation:
        return next(op for op in self._observations.operations if op.invoked == invoked)

    def _first_read_without(self, element_id: int) -> Operation | None:
        """Returns the earliest response that lacked an element for good."""
        observations, element = self._observations, self._elements[element_id]
        since = max(observations.known[element_id], observations.last_seen[element_id])
        later = (op for op in observations.operations if op.invoked > since and op.outcome is EventType.OK)
        in_order = sorted(later, key=lambda op: op.returned)
        return next((op for op in in_order if _presence(element, op) is False), None)

    def _evidence_of_presence(self, element_id: int, read: Operation) -> Operation:
        """Returns the latest operation that proves the element existed before the read.

        An add is clearer evidence than another read, unless the element may have been removed since."""
        proofs = [op for op in self._completed_before(read) if _presence(self._elements[element_id], op) is True]
        adds = [op for op in proofs if op.f == "add"]
        if adds and not self._observations.removes:
            proofs = adds
        return max(proofs, key=lambda op: op.invoked)

    def _evidence_of_absence(self, element_id: int, read: Operation) -> Operation:
        proofs = [op for op in self._completed_before(read) if _presence(self._elements[element_id], op) is False]
        return max(proofs, key=lambda op: op.invoked)

    def _completed_before(self, read: Operation) -> list[Operation]:
        return [op for op in self._observations.operations if op.returned < read.invoked and op.outcome is EventType.OK]


def _describe_evidence(evidence: Operation, element: Any) -> str:
    if evidence.f == "add":
        return f"process {evidence.process}'s add of {value(evidence.value)} was acknowledged {at(evidence.done_ns)}"
    return f"process {evidence.process} saw {value(as_scalar(element))} {at(evidence.done_ns)}"


def _presence(element: Hashable, op: Operation) -> bool | None:
    """Returns whether a successful operation shows the element to be in the set, or None if it concerns another."""
    if op.f == "read":
        return element in map(canonical, op.value)
    if op.f == "contains":
        subject, answer = op.value
        return bool(answer) if canonical(subject) == element else None
    return op.f == "add" if canonical(op.value) == element else None
