"""Says whether a run has shown that its system works again. liveness/final_recovery.py reports proven failures.

Between the two lie the gaps: something failed for less than the limit, failed with an excuse, was never tried again,
or works only for a share of its requests.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import takewhile
from math import inf
from typing import Final

import numpy as np

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.cluster.fault_intervals import HEAL
from raftstorm.checkers.cluster.responses import (
    CLIENT_BUG,
    TIMEOUTS,
    ResponseClass,
    error_code,
    is_answer,
    is_served,
)
from raftstorm.checkers.cluster.service_columns import ServiceColumns, service_columns
from raftstorm.checkers.cluster.silences import CLUSTER, Kind, Service, Silence, Silences
from raftstorm.checkers.coverage.gaps import CoverageNote
from raftstorm.checkers.coverage.run_outline import RunOutline
from raftstorm.checkers.events import FINAL_RESTART, Event
from raftstorm.checkers.faults.effects import declaration_advice, declared_effects
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.liveness.final_recovery import describe_outage, name_kinds, outages
from raftstorm.checkers.operations.operation_columns import Operations
from raftstorm.checkers.operations.selection import select, sent_between
from raftstorm.checkers.promises import RECOVERY
from raftstorm.checkers.verdict import Gap

UNRECOVERED: Final = "unrecovered-node"
MIN_UNPROBED_S: Final = 10.0
"""Without probes, an operation's last attempt may well have followed a fault closely. It must have failed this long."""
MIN_ERRORS: Final = 5
MIN_ERROR_SHARE: Final = 0.05


def assess_recovery(recording: Recording, run: RunOutline, silences: Silences) -> Iterator[CoverageNote]:
    if run.final_reads_ns is None:  # the verdict is unknown already
        was_healed = any(event.f == HEAL for event in recording.history.nemesis)
        if was_healed and (excuse := silences.excuse(CLUSTER)):
            yield Gap(UNRECOVERED, f"A failure to recover is no anomaly in this run, because {excuse}.")
        return
    yield from _never_worked(service_columns(recording), silences)
    yield from _unrecovered(recording, run, silences, run.final_reads_ns)
    if not silences.is_any_overdue:
        yield from _lasting_errors(recording, run, silences)


def undecided_failover(silences: Silences) -> Gap | None:
    """Warns of the longest time for which the loss of one node stopped writes, if no such time is an anomaly."""
    tolerance = silences.tolerance
    if not tolerance.outages or tolerance.violations or silences.failover_excuse:
        return None
    text = max(tolerance.outages, key=lambda loss: loss.stopped_s).describe()
    advice = "To make that a failure, set failover_timeout_s to the time within which writes must resume."
    if tolerance.limit_s < inf:
        quiet = f"after {tolerance.catch_up_s:g} s without any"
        advice = f"To check failover, hold that fault for over {tolerance.limit_s:g} s, {quiet}."
    return Gap("lost-tolerance", f"{text[0].upper()}{text[1:]}. {advice}", count=len(tolerance.outages))


def _never_worked(table: ServiceColumns, silences: Silences) -> Iterator[Gap]:
    """Quotes the error of a workload none of whose updates was ever served."""
    if table.served[table.writes & table.probes].all():
        return
    probes = defaultdict(list)
    for op in table.take(table.writes & table.probes):
        probes[silences.kind(op.invoke).workload].append(op)
    for workload, own in probes.items():
        errors = Counter(op.completion.error for op in own if op.completion)
        if not errors or any(map(is_served, own)):
            continue
        if all(silences.kind(op.invoke).workload != workload for op in table.take(table.writes & table.served)):
            text = f"No update of the workload {workload} ever succeeded: {errors.most_common(1)[0][0]}."
            yield Gap("outage", text, harmless=False)


def _unrecovered(recording: Recording, run: RunOutline, silences: Silences, since_ns: int) -> Iterator[CoverageNote]:
    """Reports the services that have answered nothing since the last round of probes and reads began."""

    def has_failed(service: Service, silence: Silence) -> bool:
        if silences.has_served(service, since_ns):
            return False
        if run.recovery is None:  # the run sent no probes, only a final read through each node
            return service in map(Service, run.client_nodes) and silence.until_ns >= since_ns
        if service.key is None:
            return silence.until_ns >= since_ns or silence.length_s >= MIN_UNPROBED_S
        # Only a sample of the keys is updated, or read through every node.
        return silence.until_ns >= since_ns and service == Service(key=service.key)

    failed = {service: silence for service, silence in silences.current().items() if has_failed(service, silence)}
    for outage in outages(failed, failed):
        text, node = describe_outage(outage, recording.statuses), outage.service.node
        text = text if node else text[0].upper() + text[1:]
        excuse = silences.excuse(outage.service)
        if excuse and (undeclared := _undeclared_kind(recording.history)):  # nothing records that it did damage
            yield Gap(UNRECOVERED, f"{text}. {declaration_advice(undeclared)}", harmless=False, count=1)
        elif excuse:
            yield Gap(UNRECOVERED, f"{text}. That is no anomaly, because {excuse}.", harmless=bool(node), count=1)
        elif not silences.is_any_overdue:
            advice = f"Replay it to see whether {node or 'the system'} is stuck or only slow."
            yield Gap(UNRECOVERED, f"{text}. The run ended before the recovery limit. {advice}", False, count=1)
    terms = run.recovery
    if not failed and not silences.is_any_overdue and terms and terms.probed and RECOVERY not in terms.withdrawn:
        yield from _worked_again(silences, silences.quiet.since_ns or 0)


def _undeclared_kind(history: History) -> str:
    faults = (event for event in history.nemesis if event.fault is not None)
    return next((event.f for event in faults if declared_effects(event) is None), "")


def _worked_again(silences: Silences, quiet_ns: int) -> Iterator[CoverageNote]:
    without_effect = (Service(kind=kind) for kind in silences.kinds if silences.effective_ns.get(kind, -1) < quiet_ns)
    if untried := name_kinds(each for each in silences.unproven(quiet_ns) if each.node is None):
        yield Gap("untried-operations", f"No {untried} succeeded after the last fault, and no probe could send one.")
    if refused := name_kinds(each for each in without_effect if silences.has_served(each, quiet_ns)):
        period = " after the last fault" if quiet_ns else ""
        yield Gap("refused-operations", f"No {refused} took effect{period}: the system only refused them.")
    if quiet_ns and not (untried or refused or silences.was_overdue):
        yield "Every operation worked again after the faults."


def _lasting_errors(recording: Recording, run: RunOutline, silences: Silences) -> Iterator[Gap]:
    """Warns about an error that first came after a fault, and that a share of the requests kept getting after them."""
    history = recording.history
    faults = [event for event in history.nemesis if event.fault is not None or event.f == FINAL_RESTART]
    if not faults:
        return
    before_faults = takewhile(lambda event: event.time < faults[0].time, history.stream())
    ignored = {error_code(event.error) for event in before_faults if run.main[0] <= event.time}
    may_time_out = run.has_short_timeout or run.overload_of_run(history.events[-1].time)
    ignored |= {CLIENT_BUG, *(TIMEOUTS if may_time_out else ())}
    restart = [event.time for event in faults if event.f == FINAL_RESTART]
    ends_ns = [event.time for event in faults if event.fault is not None]
    periods = [(ends_ns[-1], min(restart, default=history.events[-1].time))] if ends_ns else []
    if restart:
        periods.append((restart[-1], history.events[-1].time))

    def is_new_error(response: Event) -> bool:
        return not is_answer(response) and error_code(response.error) not in ignored

    def has_new_error(op: Operation) -> bool:
        return op.completion is not None and is_new_error(op.completion)

    for begin_ns, end_ns in periods:
        if len(select(sent_between(history.operations, begin_ns + 1, end_ns + 1), has_new_error)) < MIN_ERRORS:
            continue
        for kind, responses in _responses_after_recovery(history, silences, begin_ns, end_ns).items():
            errors = [*filter(is_new_error, responses)]
            is_frequent = len(errors) >= max(MIN_ERRORS, MIN_ERROR_SHARE * len(responses))
            if is_frequent and errors[-1].index >= responses[len(responses) * 3 // 4].index:
                error = Counter(each.error for each in errors).most_common(1)[0][0]
                yield Gap(
                    "lasting-errors",
                    f"After {begin_ns / 1e9:.1f} s, when no fault was active, {len(errors):,} of {len(responses):,} "
                    f"{name_kinds([Service(kind=kind)])} requests still failed with an error that began with the "
                    f"faults: {error}.",
                    count=len(errors),
                )
                return


def _responses_after_recovery(
    history: History, silences: Silences, begin_ns: int, end_ns: int
) -> dict[Kind, Sequence[Event]]:
    """Returns the period's responses, from the first answer of each node on. A broken connection may fail once."""
    earlier = Operations.of(sent_between(history.operations, 0, begin_ns + 1))
    connected = set(earlier.processes(np.arange(len(earlier))))
    recovered: set[Service] = set()
    responses = defaultdict(list)
    for op in sent_between(history.operations, begin_ns + 1, end_ns + 1):
        if op.completion is not None:
            kind = silences.kind(op.invoke)
            if is_served(op):
                recovered.add(Service(op.node, kind))
            is_standby = silences.classify(kind, op.completion) is ResponseClass.REDIRECTED
            if Service(op.node, kind) in recovered and op.process not in connected and not is_standby:
                responses[kind].append(op.completion)
            connected.discard(op.process)
    return dict(responses)
