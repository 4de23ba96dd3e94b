"""Checks a raftstorm history file without its run directory, using the workload that owns each key.

The checkers that apply depend on the system's features and guarantees. The operations show the features, and
`--guarantee` states the guarantees. If the verdict depends on a guarantee that is not stated, it is unknown.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Checker, Recording
from raftstorm.checkers.cluster.fault_intervals import HEAL
from raftstorm.checkers.coverage.unread_writes import read_keys, unread_writes
from raftstorm.checkers.history import READS, History, Operation
from raftstorm.checkers.invariants import UnhandledExceptions
from raftstorm.checkers.operations.operation import is_read_only
from raftstorm.checkers.operations.timestamp_order import verdict_of, withhold
from raftstorm.checkers.replica_agreement import ReplicaAgreement
from raftstorm.checkers.runner import run_checkers
from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.client import READ_MODES
from raftstorm.harness.plugins.workload import Workload, WorkloadOptions
from raftstorm.harness.run.checking.stored_run import check_workload, filter_history, unused_level_remark
from raftstorm.harness.run.checking.time_budgets import Budgets, budgets
from raftstorm.harness.run.config.validation import check_isolation_level


class Guarantee(NamedTuple):
    """Something that a system promises and its history does not show, with two of its values for --guarantee."""

    subject: str
    default: str
    weakest: str
    alternative: str
    """The value to pass if the default does not hold, and when to pass it."""


GUARANTEES: Final[Mapping[str, Guarantee]] = {
    "at_least_once": Guarantee(
        "the delivery guarantee",
        "exactly-once",
        "at-least-once",
        "at-least-once if it may redeliver and reorder",
    ),
    "isolation": Guarantee(
        "the isolation level",
        "strict-serializable",
        "read-uncommitted",
        "LEVEL if it promises a weaker level",
    ),
    "lease_ttl_s": Guarantee(
        "the leases' time to live",
        "lease-ttl=1",
        "lease-ttl=0",
        "lease-ttl=SECONDS with the run's --lease-ttl",
    ),
}
"""By the field of WorkloadOptions that holds each."""
BROKER_OPERATIONS: Final = {"poll": "poll", "commit-offset": "commit_offset", "abandon-delivery": "abandon"}
LEFT_OUT: Final = "Only the run's directory allows the checks of logs, traces, crashes, availability and faults."


def check_by_workload(
    source: str, history: History, time_limit_s: float, jobs: int | None, expect: str | None = None
) -> list[Result]:
    workloads: list[Workload] = [plugins.load("workload", name) for name in plugins.names("workload")]
    used = [workload for workload in workloads if any(map(workload.owns, history.operations))]
    if not used:
        raise BadInput(
            f"{source} has no operations of a known workload ({', '.join(plugins.names('workload'))}); use "
            "--model to specify the data type to check against."
        )
    known = _implied_options(history) | _stated_options(expect)
    if "abandon-delivery" in history.functions and not known["at_least_once"]:
        raise BadInput(f"{source} has abandoned deliveries, so --guarantee exactly-once does not apply.")
    with budgets(time_limit_s, len(history.operations), jobs) as budget:
        results = [
            result for workload in used for result in _with_any_guarantee(workload, history, budget, known, expect)
        ]
        results += _common_results(history, budget)
    remarks = [unused_level_remark(known.get("isolation"), results), LEFT_OUT if history.nemesis else None]
    if any(workload.name == "leases" for workload in used):
        results = [result for result in results if result.checker != "leases: lease-expiry"]
        remarks.append("lease-expiry was left out, because it needs the run's status polls.")
        if "lease_ttl_s" not in known:
            remarks.append("Leases count as 1 s long; --guarantee lease-ttl=SECONDS sets that.")
    results[0].details["remark"] = " ".join(filter(None, remarks))
    return results


def _implied_options(history: History) -> dict[str, Any]:
    """Returns the fields of WorkloadOptions that the operations show."""
    functions = history.functions
    options: dict[str, Any] = {
        "broker_operations": [method for f, method in BROKER_OPERATIONS.items() if f in functions],
        "omitted_operations": () if "cas" in functions else ("cas",),
        "renews_leases": "renew" in functions,
    }
    if "abandon-delivery" in functions:
        options["at_least_once"] = True
    return options


def _stated_options(expect: str | None) -> dict[str, Any]:
    """Parses --guarantee into fields of WorkloadOptions. Raises BadInput."""
    options: dict[str, Any] = {}
    for entry in () if expect is None else expect.split(","):
        if entry in ("exactly-once", "at-least-once"):
            options["at_least_once"] = entry == "at-least-once"
        elif lease := re.fullmatch(r"lease-ttl=(\d+\.?\d*)s?", entry):
            options["lease_ttl_s"] = float(lease[1])
        else:
            check_isolation_level(entry)
            options["isolation"] = entry
    return options


def _with_any_guarantee(
    workload: Workload, history: History, budget: Budgets, known: Mapping[str, Any], expect: str | None
) -> list[Result]:
    """Checks a workload with the default guarantees. Unless it passes, the weakest ones must give the same verdict."""
    options = WorkloadOptions(**known)
    results = [*_by_read_mode(workload, history, budget, options)]
    verdict = verdict_of(results)
    for field, guarantee in GUARANTEES.items():
        weakest = replace(options, **_stated_options(guarantee.weakest))
        if verdict is Verdict.VALID or field in known or workload.checkers(weakest) == workload.checkers(options):
            continue
        weaker = [*_by_read_mode(workload, history, budget, weakest)]
        if verdict_of(weaker) is not verdict:
            failed = [each for each in results if each.verdict is not Verdict.VALID]
            return withhold([failed[0]] if failed else results, _ask_for_guarantee(guarantee, results, expect))
        if verdict is Verdict.INVALID:
            results = weaker  # only its anomalies are certain
    return results


def _ask_for_guarantee(guarantee: Guarantee, results: list[Result], expect: str | None) -> str:
    """Says which options would settle the verdict. `results` are those under the guarantee's default."""
    option = f"--guarantee {expect}," if expect else "--guarantee "
    kinds = ", ".join(dict.fromkeys(anomaly.kind for result in results for anomaly in result.anomalies))
    outcome = f"{verdict_of(results)}: {kinds}" if kinds else f"{verdict_of(results)}"
    return (
        f"the verdict depends on {guarantee.subject}, which the file does not state: pass {option}{guarantee.default} "
        f"if the system promises that ({outcome}), or {option}{guarantee.alternative}"
    )


def _common_results(history: History, budget: Budgets) -> Iterator[Result]:
    """Yields the results of a run's other checks that need only its history, unless they have nothing to say."""
    checkers: list[Checker] = [UnhandledExceptions()]
    if any(op.invoke.final for op in history.operations):
        checkers.append(ReplicaAgreement())
    results = run_checkers(checkers, Recording(history), budget, time.monotonic)
    yield from (result for result in results if result.verdict is not Verdict.VALID)
    healed = next((event.index for event in history.nemesis if event.f == HEAL), None)
    if healed is not None:
        attempted = {key for op in history.operations if op.invoked > healed for key in read_keys(op.invoke)}
        if unread := attempted & unread_writes(history, since=healed).keys():
            reason = f"no final read of {min(map(str, unread))} succeeded, so a loss would go unnoticed"
            yield Result(checker="final-reads", verdict=Verdict.UNKNOWN, reason=reason)


def _by_read_mode(workload: Workload, history: History, budget: Budgets, options: WorkloadOptions) -> Iterator[Result]:
    """If the modes have different checkers, the reads of each are checked separately, together with all writes."""
    own = [operation for operation in history.operations if workload.owns(operation)]
    modes = _read_modes(workload, own)
    main_modes = _read_modes(workload, _without_final_reads(own))
    checkers = [workload.checkers(replace(options, read_mode=mode)) for mode in modes]
    if len(main_modes) == 1 or all(each == checkers[0] for each in checkers):
        modes = main_modes[:1]
    for mode in modes:
        subset = history if len(modes) == 1 else filter_history(history, partial(_without_other_reads, mode))
        for result in check_workload(workload, replace(options, read_mode=mode), Recording(subset), budget):
            if len(modes) > 1:
                result.checker = f"{result.checker} ({mode or 'unnamed'} reads)"
            yield result


def _without_final_reads(operations: Sequence[Operation]) -> Sequence[Operation]:
    """A run's final reads may have another mode than the rest. If there are no other reads, they are kept."""
    updates = (op.invoked for op in reversed(operations) if not is_read_only(op.f, op.invoke.value, op.invoke.read))
    last_update = next(updates, -1)
    kept = [
        op
        for op in operations
        if op.invoked <= last_update or not (op.invoke.final or op.invoke.read == "linearizable")
    ]
    return kept if any(op.invoke.read or op.f in READS for op in kept) else operations


def _read_modes(workload: Workload, own: Sequence[Operation]) -> list[str | None]:
    """Returns the read modes of a workload's operations; None stands for reads without a mode, or for no reads."""
    named = {operation.invoke.read for operation in own if operation.invoke.read is not None}
    if not named <= {*READ_MODES}:
        raise BadInput(
            f"The reads of {workload.name} use the unknown read mode {', '.join(sorted(named - {*READ_MODES}))}: "
            f"choose from {', '.join(READ_MODES)}."
        )
    unnamed = any(operation.f in READS and operation.invoke.read is None for operation in own)
    return [None, *sorted(named)] if unnamed or not named else [*sorted(named)]


def _without_other_reads(mode: str | None, operation: Operation) -> bool:
    requested = operation.invoke.read
    return requested == mode or (requested is None and operation.f not in READS)
