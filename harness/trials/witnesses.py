"""Reads from a run what it has done, and what its failures need (results/analysis/fix_evidence.py)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftstorm.checkers.coverage.recovery_gaps import UNRECOVERED
from raftstorm.checkers.events import EventType, EventWithRequests
from raftstorm.checkers.promises import were_checked
from raftstorm.checkers.raft.scenario_log import NAME as REACH_CHECKER
from raftstorm.checkers.raft.scenario_log import Ending, Play, violated_in
from raftstorm.checkers.units import NS
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.driver.load.turns import BLOCKED_S
from raftstorm.harness.driver.recovery import final_restart
from raftstorm.results.analysis.failure_signature import Harm, ObservedFailure, harm_of
from raftstorm.results.analysis.fix_evidence import Needs, Witness
from raftstorm.results.analysis.likeness import (
    Repeats,
    is_same,
)
from raftstorm.results.analysis.same_failure import consequences, sightings_in
from raftstorm.results.analysis.sent_requests import FORMS, read_completions
from raftstorm.results.analysis.triggers import FAILED_BY
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import StoredVerdict
from raftstorm.results.storage.untrusted_values import plain, whole

AT_ONCE_NS: Final = NS // 20
SILENCE_NS: Final = BLOCKED_S * NS - AT_ONCE_NS


def _why_unknown(verdict: StoredVerdict) -> str:
    """That no scenario was reached is left to `missing_evidence`, which knows what a failure needs of them."""
    unknown = (each for each in verdict.checkers if each.verdict == Verdict.UNKNOWN and each.checker != REACH_CHECKER)
    return next((each.reason or each.checker for each in unknown), "it was interrupted" if verdict.interrupted else "")


def witness_of(verdict: StoredVerdict, folder: RunFolder | None) -> Witness:
    """`folder` is None for a run that was not kept. Raises StoreError."""
    run = folder.info() if folder else RunInfo()
    unknown = _why_unknown(verdict)
    overtaken: tuple[tuple[int, int], ...] = ()
    is_complete = bool(run.steps) and all(step.done for step in run.steps)
    if folder and (scripted := run.operations_in_turn):
        completions = read_completions(folder.history_path, folder.history().operations[:scripted])
        overtaken = tuple(overtaken_requests([event for _, event in sorted(completions.items())]))
    are_scenarios_the_test = run.options.get("scenario") or violated_in(verdict.scenarios)  # a live run does more
    return Witness(
        {row.kind: row.effective for row in verdict.faults or () if row.effective},
        plain(unknown, 200).rstrip("."),
        promises=were_checked(verdict.promises),
        withdrawn=tuple(entry for each in verdict.promises for entry in each.withdrawn),
        skipped_restart=any(step.name == final_restart.READS_PHASE and not step.done for step in run.steps),
        cut_power=_has_cut_power(folder) if folder and run.phase(final_restart.PHASE) else None,
        forms=tuple(run.tested_forms),
        overtaken=overtaken,
        works_at_end=is_complete and all(gap.kind != UNRECOVERED for gap in verdict.gaps),
        scenarios=tuple(play.brief for play in verdict.scenarios if are_scenarios_the_test),
        read_mode=str(run.options.get("read-mode") or "default") if folder else "",
    )


def _has_cut_power(folder: RunFolder) -> bool:
    return final_restart.recorded_loss(folder.history().nemesis) is not final_restart.Loss.NOTHING


def needs_of(sighting: ObservedFailure, verdict: StoredVerdict, run: Witness) -> Needs:
    """Takes the verdict and the witness of a run that has the failure."""
    shown = sightings_in(verdict)
    alike = (each for each in shown if is_same(sighting, each, Repeats.TEST))
    positions = shown.get(sighting) or [at for each in alike for at in shown[each]]
    anomalies = [verdict.anomalies[position] for position in positions]
    restart_ns = next((phase.begin for phase in verdict.phases if phase.name == final_restart.PHASE), None)
    failed_ns = [whole(each.details.get(FAILED_BY)) for each in anomalies]
    names_forms = harm_of(sighting.failure) is Harm.WRONG_DATA and any(FORMS in each.details for each in anomalies)
    needs_restart = restart_ns is not None and not any(time and time < restart_ns for time in failed_ns)
    needs = Needs(
        sighting,
        run.faults,
        promises=tuple(sorted({each.promise for each in anomalies if each.promise})),
        withdrawn=run.withdrawn,
        needs_restart=needs_restart,
        needs_power_loss=needs_restart and bool(run.cut_power),
        forms=() if names_forms else run.forms,
        overtaken=run.overtaken,
        consequences=consequences(sighting, verdict),
        read_mode=run.read_mode,
    )
    return _with_scenarios(needs, run.scenarios)


def _with_scenarios(needs: Needs, plays: Sequence[Play]) -> Needs:
    """A failure after the scenarios needs all that had passed."""
    violated = [play for play in plays if play.outcome is Ending.VIOLATED][:1]
    names = tuple(play.name for play in violated or plays if play.outcome in (Ending.VIOLATED, Ending.PASSED))
    fields = tuple(name for play in violated for name in play.fields)
    return replace(needs, faults={}, scenarios=names, scenario_fields=fields) if names else needs


class _Sent(NamedTuple):
    time: int
    response_time: int
    place: tuple[int, int]
    completion: EventWithRequests


def overtaken_requests(completions: Sequence[EventWithRequests]) -> Iterator[tuple[int, int]]:
    """Yields the requests of a script that others have overtaken only because they were slow.

    A script goes on when a session is silent, since that may wait for a lock (driver/load/turns.py). If it does, the
    server itself rules out the recorded order, as many fixes do. So only the other silences count."""
    sent = sorted(
        _Sent(request.time, request.response_time or event.time, (position, number), event)
        for position, event in enumerate(completions)
        for number, request in enumerate(event.requests)
    )
    for own, following in pairwise(sent):
        is_in_progress = own.completion is not following.completion and own.completion.time > following.time
        was_awaited = 0 <= following.time - own.response_time < AT_ONCE_NS
        is_overtaken = is_in_progress and following.time - own.time > SILENCE_NS and not was_awaited
        if is_overtaken and not any(_releases(other, own) for other in sent):
            yield own.place


def _releases(other: _Sent, waiting: _Sent) -> bool:
    """A lock is released when its holder ends, or when the server aborts either party to a deadlock."""
    if other.completion is waiting.completion or abs(other.response_time - waiting.response_time) > AT_ONCE_NS:
        return False
    ended = [each for each in (other, waiting) if each.completion.time - each.response_time < AT_ONCE_NS]
    is_prompt = other.response_time - other.time < SILENCE_NS  # a stalled server also answers two requests at once
    return (other in ended and is_prompt) or any(each.completion.type is EventType.FAIL for each in ended)
