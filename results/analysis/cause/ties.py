"""Chooses the few events that led to an anomaly: its related faults, and what the servers did meanwhile.

Each of `TIES` finds one way in which an event can bear on an anomaly, and the strongest comes first. The chosen events
form the account of a cause. It states what happened, and never that this was the reason.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.raft.member_changes import BY_REQUEST
from raftstorm.checkers.servers.stack_traces import FATAL_SEVERITY, severity
from raftstorm.results.analysis.cause.account import describe_candidates, event_from_side, requested_changes
from raftstorm.results.analysis.cause.damaged_files import lost_files
from raftstorm.results.analysis.cause.disruptions import (
    NEAR_NS,
    POLL_NS,
    cited_faults,
)
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import format_duration
from raftstorm.results.analysis.cause.log_messages import (
    REPLACED_DATA,
    concerns_group,
    last_line,
    lines_naming,
    logs_of,
    rare_lines,
    recent_election,
    warning_about,
    with_times,
)
from raftstorm.results.analysis.cause.related_faults import Related
from raftstorm.results.analysis.cause.suspects import Suspects
from raftstorm.results.model.logs.lines import WARNING
from raftstorm.results.storage.claims import MAX_CONTEXT, MAX_EVENTS, Cause, Claim


def _key_named(suspects: Suspects, evidence: Evidence) -> Iterator[Claim]:
    """The anomaly's key appears in a warning since its data was last correct."""
    warning = warning_about(suspects.events[-1], evidence) if suspects.events else None
    if warning and warning.moment_ns >= suspects.write_ns:
        yield warning


def _second_leader(suspects: Suspects, evidence: Evidence) -> Iterator[Claim]:
    """A suspect led together with another node, for longer than is normal in a failover."""
    end = suspects.end_ns
    leading = [each for each in evidence.leaderships if each.begin - POLL_NS <= end <= each.end]
    own = next((each for each in leading if each.node in suspects.periods and each.begin <= end), None)
    if own is None:
        return
    for other in leading:
        since, until = max(own.begin, other.begin), min(own.end, other.end)
        if other.node != own.node and until - since > NEAR_NS:
            text = f"was leader at the same time as {other.node}, for {format_duration(until - since)}"
            yield Claim(text=text, fact="leader", node=own.node, time=since, until=until)


def _replaced_data(suspects: Suspects, evidence: Evidence) -> Iterator[Claim]:
    """A suspect installed a snapshot, or rolled its log back, since it was last correct."""
    lines = [
        last_line([node], REPLACED_DATA, max(begin, suspects.write_ns), end, evidence)
        for node, (begin, end) in suspects.periods.items()
    ]
    yield from sorted(filter(None, lines), key=lambda line: -line.moment_ns)


def _new_leader(suspects: Suspects, evidence: Evidence) -> Iterator[Claim]:
    """A suspect had only just been elected when it returned the wrong result."""
    end = suspects.end_ns
    has_operations = any(event.operation is not None for event in suspects.events)
    election = recent_election(end, evidence) if has_operations else None
    if election and election.node in suspects.periods and election.moment_ns >= max(end - POLL_NS, suspects.write_ns):
        # The interval may end at an earlier response than the one that the reader sees as the wrong result.
        is_shown = suspects.events[-1].until == end
        delay = f" {format_duration(end - election.moment_ns)} before the wrong result" if is_shown else ""
        yield replace(election, text=election.text + delay)


TIES: Final = (_key_named, _second_leader, _replaced_data, _new_leader)


def _tied_events(suspects: Suspects, evidence: Evidence) -> list[Claim]:
    return [event for tie in TIES for event in tie(suspects, evidence)]


def _value_named(suspects: Suspects, evidence: Evidence) -> Iterator[Claim]:
    """A node logged the key and the value. The suspects come first."""
    operations = evidence.operations_at(event.operation for event in suspects.events if event.operation is not None)
    for log in sorted(evidence.logs, key=lambda log: log not in suspects.periods):
        lines = [
            line for line in with_times(lines_naming(operations, log, evidence), log) if line.time <= suspects.end_ns
        ]
        if lines:
            yield lines[-1].claim()


def _rare_line(suspects: Suspects, evidence: Evidence, *, only_warnings: bool) -> list[Claim]:
    """An unusual line, preferably a warning, was logged just before a suspect went wrong. That is only context."""
    lines = [
        line
        for node, (_, end) in suspects.periods.items()
        for log in logs_of(node, evidence)
        for line in with_times(rare_lines(log, max(end - NEAR_NS, suspects.write_ns), end, evidence, near=[end]), log)
        if concerns_group(line, evidence) and line.claim().text not in suspects.error
    ]
    lines.sort(key=lambda line: -severity(line.text))
    warnings = [line for line in lines if WARNING.search(line.text)]
    return [line.claim() for line in (warnings if warnings or only_warnings else lines)[:1]]


def _fatal_line(suspects: Suspects, evidence: Evidence) -> list[Claim]:
    """A node that crashed or stopped serving logged an unusual fatal error since it was last well."""
    if suspects.error or any(event.operation is not None for event in suspects.events):
        return []
    lines = (
        line
        for node, (begin, end) in suspects.periods.items()
        for line in with_times(rare_lines(node, begin, end + NEAR_NS, evidence, near=[end]), node)
        if severity(line.text) == FATAL_SEVERITY
    )
    return [line.claim() for line in islice(lines, 1)]


def explanation(suspects: Suspects, related: Related, evidence: Evidence, prefix: str = "") -> list[Claim]:
    """Returns a sentence about the related faults, and one about the strongest tie, which says more than a list."""
    tied = _tied_events(suspects, evidence)[:1]
    if tied and len(related.faults) != 1:
        return [replace(tied[0], text=prefix + tied[0].as_sentence()), *describe_candidates(related, evidence, ". ")]
    sentences = [replace(event, text=f". {event.as_sentence()}") for event in tied]
    return describe_candidates(related, evidence, prefix) + sentences


def with_account(cause: Cause, suspects: Suspects, related: Related, evidence: Evidence) -> Cause:
    """Gives a cause its account: the anomaly's own events, the likeliest fault, the tied events, and other faults."""
    cited = cited_faults(cause.claims, evidence)
    listed = [*related.faults, *(fault for fault in cited if fault not in related.faults)]
    listed = [fault for fault in listed if BY_REQUEST not in fault.details]  # their requests say more
    faults = []
    for fault in sorted(listed, key=lambda fault: fault not in cited)[:MAX_EVENTS]:
        event = event_from_side(fault, related.nodes, evidence)
        faults.append(replace(event, text=event.text + lost_files(fault, event.node or "")))
    tied = _tied_events(suspects, evidence)
    named = [*islice(_value_named(suspects, evidence), 2)]
    context = [
        *faults[:1],
        *_fatal_line(suspects, evidence),
        *tied[:1],
        *named[:1],
        *faults[1:2],
        *tied[1:],
        *named[1:],
        *faults[2:],
    ]
    if len(context) < MAX_CONTEXT:
        context += _rare_line(suspects, evidence, only_warnings=len(context) > 1 or bool(suspects.error))
    distinct: dict[object, Claim] = {}
    for event in (*reversed(suspects.events), *context):
        distinct.setdefault((event.node, event.time, event.fault, event.operation, event.log_line), event)
    account = [*distinct.values()][: max(MAX_EVENTS, len(suspects.events) + MAX_CONTEXT)]
    account += requested_changes(related.end_ns, evidence)
    if cause.is_known and any(event.operation is not None for event in suspects.events):
        first = cause.sentences[0]
        claims = (*first, *_second_sentence(cause, suspects, related, evidence), *cause.claims[len(first) :])
        cause = replace(cause, text="".join(claim.text for claim in claims), claims=claims)
    return replace(cause, account=tuple(account))


def _second_sentence(cause: Cause, suspects: Suspects, related: Related, evidence: Evidence) -> list[Claim]:
    """Explains a cause that says little. Any other gets a wrong clock or a second leader, on which leases depend."""
    cited = cited_faults(cause.claims, evidence)
    names_leader = any(claim.fact == "leader" for claim in cause.claims)
    if not cited and len(cause.sentences) == 1:
        claims = explanation(suspects, related, evidence, ". ")
        return [claim for claim in claims if not (names_leader and claim.fact == "leader")]
    active = evidence.during(*suspects.events[-1].span_ns, related.faults)
    skews = [fault for fault in active if Effect.SKEWS_CLOCK in fault.effects and fault not in cited]
    skews.sort(key=lambda fault: -fault.from_ns)  # an offset that is older than a lease does not extend it
    events = [event_from_side(fault, [*suspects.periods], evidence) for fault in skews]
    if not names_leader:
        events += _second_leader(suspects, evidence)
    return [replace(event, text=f". {event.as_sentence()}") for event in events if event.node in suspects.periods][:1]
