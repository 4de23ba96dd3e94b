"""Adds the results of the analysis to the content of verdict.json (docs/internals/history-format.md).

`cause` is the most important cause, `other_causes` has the rest, and `failures` groups the anomalies by bug.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final
from urllib.parse import quote

import msgspec

from raftstorm.checkers.cluster.silences import NO_RECOVERY, STUCK_NODE
from raftstorm.checkers.events import EventType
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import OBSERVING
from raftstorm.checkers.promises import CONVERGENCE, RAFT_INVARIANTS, REPLICATION, Outcome
from raftstorm.checkers.raft.catalog import INVARIANTS
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.cause.analysis import causes
from raftstorm.results.analysis.cause.direct_violations import CRASH
from raftstorm.results.analysis.cause.evidence import Evidence, writes
from raftstorm.results.analysis.cause.formatting import operation_claim
from raftstorm.results.analysis.cause.hypotheses import VERBS
from raftstorm.results.analysis.cause.log_excerpt import log_excerpt
from raftstorm.results.analysis.cause.log_messages import warning_about
from raftstorm.results.analysis.cause.missed_writes import find_miss, is_gone
from raftstorm.results.analysis.cause.related_faults import Related, members_differ
from raftstorm.results.analysis.client_view import LAST_CORRECT, SEEN, what_clients_saw
from raftstorm.results.analysis.read_consistency import stale_reads
from raftstorm.results.analysis.same_failure import failure_groups, signatures
from raftstorm.results.analysis.triggers import ERRORS, NEVER_RETURNED, UNACKNOWLEDGED
from raftstorm.results.storage.claims import UNKNOWN, Cause, Claim, cause
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.stored_verdict import StoredAnomaly, StoredVerdict, convert, decode_verdict
from raftstorm.results.storage.untrusted_values import listing, mapping, plain, show

_HYPOTHESIS_KINDS: Final = frozenset(VERBS)
AROUND_NS: Final = 50_000_000
"""The margin that a link into the report shows before and after a claim's period."""


def with_causes(verdict: Mapping[str, Any], evidence: Evidence, related: Sequence[Related] = ()) -> dict[str, Any]:
    """Returns the verdict object with `cause` and `other_causes` inserted after `verdict`, and with `failures`.

    The anomalies of an invalid verdict, or the checkers' reasons for an unknown one, get further details."""
    found = find_causes(decode_verdict(verdict), evidence, related)
    serialized = [msgspec.to_builtins(each) for each in found]
    head = {"verdict": verdict.get("verdict"), "cause": next(iter(serialized), None), "other_causes": serialized[1:]}
    rest = {name: value for name, value in verdict.items() if name not in head}
    if found:
        anomalies = [_with_acknowledgement(anomaly, evidence) for anomaly in verdict["anomalies"]]
        if not members_differ(decode_verdict(verdict).anomalies):  # otherwise one may keep what another has lost
            anomalies = [_with_fate(anomaly, evidence) for anomaly in anomalies]
        anomalies = [_with_client_view(anomaly, evidence) for anomaly in anomalies]
        rest["anomalies"] = _with_suspected_writes(anomalies, found, evidence)
        _add_repeated_errors(rest, found)
        if "promises" in rest and any(each.rule in INVARIANTS and each.rule != CRASH for each in found):
            rest["promises"] = [_with_violated_invariant(record) for record in rest["promises"]]
    elif verdict.get("verdict") == Verdict.UNKNOWN and "checkers" in rest:
        rest["checkers"] = [_with_logged_error(result, evidence) for result in rest["checkers"]]
    return with_failures(head | rest)


def _with_logged_error(result: dict[str, Any], evidence: Evidence) -> dict[str, Any]:
    """Adds to a checker's reason what the servers logged about the key that it could not decide."""
    key = mapping(result.get("details")).get("undecided_key")
    if key is None or not evidence.on_key(key):
        return result
    last_operation = evidence.on_key(key)[-1]
    event = operation_claim(text="", operation=last_operation)  # only its key, node and times are used
    error = warning_about(event, evidence.about([last_operation]))
    if error is None:
        return result
    return result | {"reason": f"{result['reason']}. This concerns {plain(key, 200)}. {error.as_sentence()}"}


def _with_acknowledgement(anomaly: dict[str, Any], evidence: Evidence) -> dict[str, Any]:
    """Marks the loss of a value that a read had returned, if no acknowledged write was lost with it."""
    operations = evidence.operations_at(anomaly.get("operations") or ())
    if anomaly.get("kind") not in ("lost-write", "lost-element") or not operations:
        return anomaly
    read = max(operations, key=lambda op: op.done_ns)
    done = [op for op in evidence.on_key(read.key) if op.outcome is EventType.OK and op.invoked < read.returned]
    updates = [op for op in done if op.f not in OBSERVING and (op.f != "cas" or op.matched)]
    if anomaly["kind"] == "lost-write":
        is_intact = not updates or writes(updates[-1], read.value)
    else:
        listed = {*map(canonical, listing(read.value))}
        is_intact = all(canonical(op.invoke.value) in listed for op in updates)
    return anomaly | {"details": {**anomaly.get("details", {}), UNACKNOWLEDGED: True}} if is_intact else anomaly


def _with_fate(anomaly: dict[str, Any], evidence: Evidence) -> dict[str, Any]:
    """Says what the rest of the history shows about a missed write. The checker considers only its counterexample.

    A value that it calls lost may be read again, and one that it calls stale may never be."""
    kind, details = anomaly.get("kind"), dict(anomaly.get("details", {}))
    operations = evidence.operations_at(anomaly.get("operations") or ())
    shard = evidence.about(operations)
    if kind not in ("lost-write", "lost-element", "stale-read") or not (miss := find_miss(kind, operations, shard)):
        return anomaly
    if kind == "stale-read":
        details |= {NEVER_RETURNED: True} if is_gone(miss, shard) else {}
    elif observations := miss.seen_after(operations[-1].done_ns):
        details["returned_ns"] = observations[0].done_ns
    text, last = anomaly.get("text"), miss.last_correct
    is_overwritten = not any(op is miss.write or op in miss.observations for op in operations)
    if is_overwritten and last is not miss.write and LAST_CORRECT not in details:
        details[LAST_CORRECT] = last.invoked
        text = f"{text}. The key had later writes, and a read still returned {show(last.value, 40)} at "
        text += f"{last.done_ns / 1e9:.3f} s"
    return anomaly | {"text": text, "details": details}


def _with_violated_invariant(record: dict[str, Any]) -> dict[str, Any]:
    """The checkers of the invariants cannot see a violation that only the analysis of a cause establishes."""
    is_refuted = record["name"] == RAFT_INVARIANTS and record["outcome"] == Outcome.HELD
    return record | {"outcome": Outcome.VIOLATED.value, "witness": None} if is_refuted else record


def _with_client_view(anomaly: dict[str, Any], evidence: Evidence) -> dict[str, Any]:
    seen = what_clients_saw(convert(anomaly, StoredAnomaly), evidence)
    return anomaly | {"details": {**anomaly.get("details", {}), SEEN: seen}} if seen else anomaly


def _add_repeated_errors(verdict: dict[str, Any], found: Sequence[Cause]) -> None:
    """Stores the errors of each outage in its anomaly. A system that keeps reporting an error is not merely slow."""
    anomalies, with_errors = verdict["anomalies"], set()
    for each in found:
        outage = anomalies[each.anomalies[0]]
        if outage.get("kind") in (NO_RECOVERY, STUCK_NODE) and not each.rule:
            errors = [claim.error for claim in each.claims if claim.error]
            anomalies[each.anomalies[0]] = outage | {"details": {**outage.get("details", {}), ERRORS: errors}}
            with_errors |= {outage.get("promise")} if errors else set()
        elif outage.get("promise") == REPLICATION and any(claim.fact == "logged" for claim in each.claims):
            with_errors |= {REPLICATION, CONVERGENCE}
    if with_errors and "promises" in verdict:
        verdict["promises"] = [
            each | {"advice": each.get("withdrawal", "")} if each["name"] in with_errors else each
            for each in verdict["promises"]
        ]


def _with_suspected_writes(anomalies: Sequence[Any], found: Sequence[Cause], evidence: Evidence) -> list[Any]:
    """Adds the write that a cause suspects to the operations of those of its anomalies that are on the same key.

    A cause may state the hypothesis that one write was misreported, for example that it was applied twice
    (hypotheses.py). The checker's counterexample need not contain that write."""
    extended = [*anomalies]
    for found_cause in found:
        hypothesis = next((claim for claim in found_cause.claims if claim.fact in _HYPOTHESIS_KINDS), None)
        if hypothesis is None:
            continue
        for position in found_cause.anomalies:
            indexes = extended[position].get("operations") or []
            if any(op.key == hypothesis.key for op in evidence.operations_at(indexes)):
                extended[position] = extended[position] | {"operations": sorted({*indexes, hypothesis.operation})}
    return extended


def with_failures(verdict: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the verdict object with `failures`, which lists each bug's stable id, title and anomalies."""
    stored = decode_verdict(verdict)
    run = RunInfo()  # run.json would only supply the system's name, which `failures` does not include
    signature_at = signatures(run, stored)
    failures = []
    for group in failure_groups(run, stored):
        site = {"site": group.primary.site} if group.primary.site else {}
        positions = sorted(position for position, signature in signature_at.items() if signature in group.symptoms)
        failures.append({"id": group.primary.id, "title": group.title, **site, "anomalies": positions})
    return {**verdict, "failures": failures}


def find_causes(verdict: StoredVerdict, evidence: Evidence, related: Sequence[Related] = ()) -> list[Cause]:
    """Returns the causes of an invalid verdict. An error in the analysis becomes an unknown cause."""
    if verdict.verdict != Verdict.INVALID:
        return []
    anomalies = verdict.anomalies
    try:
        return [
            msgspec.structs.replace(each, excerpt=log_excerpt(anomalies[each.anomalies[0]], each, evidence))
            for each in causes(anomalies, evidence, stale_reads(verdict, evidence), related)
        ]
    except Exception as error:
        what = f"not known: the analysis failed with {type(error).__name__}: {error}"
        return [cause(UNKNOWN, [Claim(text=what)], range(len(anomalies)))]


def address(claim: Claim) -> str:
    """Returns the fragment of the report's URL that shows a claim's evidence, such as t=61.70-61.82&op=9947, or ""."""
    parts = []
    if claim.time is not None:
        begin, end = max(0, claim.time - AROUND_NS), max(claim.span_ns) + AROUND_NS
        parts.append(f"t={begin / 1e9:.3f}-{end / 1e9:.3f}")
    if claim.operation is not None:
        parts.append(f"op={claim.operation}")
    if claim.key is not None:
        parts.append(f"q=key:{quote(claim.key, safe='')}")
    if claim.log_line is not None:
        parts.append(f"log={quote(claim.node or '')}:{claim.log_line}")
    return "&".join(parts)
