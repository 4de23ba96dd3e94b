"""Checks a raftstorm history file without its run directory, using the workload that owns each key.

A run directory records the options from which a workload builds its checkers. Here they are reconstructed:

- Features, such as compare-and-set, and read modes are taken from the operations.
- Guarantees, such as the isolation level, do not show in a history, so `--guarantee` states them.

A guarantee that is not stated takes its default. If the history then does not pass, it is checked again with the
weakest value of that guarantee. If the two verdicts differ, the result is unknown, and asks for `--guarantee`.
"""

from __future__ import annotations

import re
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final, NamedTuple

from raftstorm.checkers.checker import Checker, Recording
from raftstorm.checkers.cluster.fault_intervals import HEAL
from raftstorm.checkers.coverage.unread_writes import unread_writes
from raftstorm.checkers.history import READS, History, Operation
from raftstorm.checkers.invariants import UnhandledExceptions
from raftstorm.checkers.operations.key_access import read_keys
from raftstorm.checkers.operations.operation import is_read_only
from raftstorm.checkers.operations.timestamp_order import verdict_of, withhold
from raftstorm.checkers.replica_agreement import ReplicaAgreement
from raftstorm.checkers.runner import run_checkers
from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness import plugins
from raftstorm.harness.checking.stored_run import check_workload, filter_history, unused_level_remark
from raftstorm.harness.checking.time_budgets import Budgets, budgets
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.validation import check_isolation_level
from raftstorm.harness.plugins.client import READ_MODES
from raftstorm.harness.plugins.workload import Workload, WorkloadOptions


class Guarantee(NamedTuple):
    """Something that a system promises, and that its history does not show."""

    subject: str
    default: str
    weakest: str
    """Like `default`, a value of --guarantee."""
    advice: str
    """Says what to pass to --guarantee if the default does not hold."""


GUARANTEES: Final[Mapping[str, Guarantee]] = {
    "at_least_once": Guarantee(
        subject="the delivery guarantee",
        default="exactly-once",
        weakest="at-least-once",
        advice="at-least-once if it may redeliver and reorder",
    ),
    "isolation": Guarantee(
        subject="the isolation level",
        default="strict-serializable",
        weakest="read-uncommitted",
        advice="LEVEL if it promises a weaker level",
    ),
    "lease_ttl_s": Guarantee(
        subject="the leases' time to live",
        default="lease-ttl=1",
        weakest="lease-ttl=0",
        advice="lease-ttl=SECONDS with the run's --lease-ttl",
    ),
}
"""The keys are the fields of WorkloadOptions that hold the guarantees."""
BROKER_OPERATIONS: Final = {"poll": "poll", "commit-offset": "commit_offset", "abandon-delivery": "abandon"}
"""Maps an operation of a history to the optional session method that it shows the system to have."""
LEFT_OUT: Final = "Only the run's directory allows the checks of logs, traces, crashes, availability and faults."


def check_by_workload(
    source: str, history: History, time_limit_s: float, jobs: int | None, guarantees: str | None = None
) -> list[Result]:
    """Checks the history of the file `source`. `guarantees` is the value of --guarantee. Raises BadInput."""
    workloads: list[Workload] = [plugins.load("workload", name) for name in plugins.names("workload")]
    used = [workload for workload in workloads if any(map(workload.owns, history.operations))]
    if not used:
        raise BadInput(
            f"{source} has no operations of a known workload ({', '.join(plugins.names('workload'))}); use "
            "--model to specify the data type to check against."
        )
    known_options = _implied_options(history) | _parse_guarantees(guarantees)
    if "abandon-delivery" in history.functions and not known_options["at_least_once"]:
        raise BadInput(f"{source} has abandoned deliveries, so --guarantee exactly-once does not apply.")
    results = []
    with budgets(time_limit_s, len(history.operations), jobs) as budget:
        for workload in used:
            results += _check_guarantees(workload, history, budget, known_options, guarantees)
        results += _common_results(history, budget)
    remarks = [unused_level_remark(known_options.get("isolation"), results), LEFT_OUT if history.nemesis else None]
    if any(workload.name == "leases" for workload in used):
        results = [result for result in results if result.checker != "leases: lease-expiry"]
        remarks.append("lease-expiry was left out, because it needs the run's status polls.")
        if "lease_ttl_s" not in known_options:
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


def _parse_guarantees(guarantees: str | None) -> dict[str, Any]:
    """Parses --guarantee into fields of WorkloadOptions. Raises BadInput."""
    options: dict[str, Any] = {}
    for entry in () if guarantees is None else guarantees.split(","):
        if entry in ("exactly-once", "at-least-once"):
            options["at_least_once"] = entry == "at-least-once"
        elif lease := re.fullmatch(r"lease-ttl=(\d+\.?\d*)s?", entry):
            options["lease_ttl_s"] = float(lease[1])
        else:
            check_isolation_level(entry)
            options["isolation"] = entry
    return options


def _check_guarantees(
    workload: Workload, history: History, budget: Budgets, known_options: Mapping[str, Any], guarantees: str | None
) -> list[Result]:
    """Checks one workload, and withholds the verdict if it depends on a guarantee that is not in `known_options`."""
    options = WorkloadOptions(**known_options)
    results = _check_read_modes(workload, history, budget, options)
    verdict = verdict_of(results)
    if verdict is Verdict.VALID:
        return results
    for field, guarantee in GUARANTEES.items():
        weakest = replace(options, **_parse_guarantees(guarantee.weakest))
        is_irrelevant = workload.checkers(weakest) == workload.checkers(options)
        if field in known_options or is_irrelevant:
            continue
        weakest_results = _check_read_modes(workload, history, budget, weakest)
        if verdict_of(weakest_results) is not verdict:
            # The question is asked only once, in place of the first result that did not pass.
            first_failed = [result for result in results if result.verdict is not Verdict.VALID][:1]
            return withhold(first_failed or results, _ask_for_guarantee(guarantee, results, guarantees))
        if verdict is Verdict.INVALID:
            results = weakest_results  # only these anomalies hold whatever the system guarantees
    return results


def _ask_for_guarantee(guarantee: Guarantee, results: list[Result], guarantees: str | None) -> str:
    """Says which options would settle the verdict. `results` are those under the guarantee's default."""
    option = f"--guarantee {guarantees}," if guarantees else "--guarantee "
    kinds = ", ".join(dict.fromkeys(anomaly.kind for result in results for anomaly in result.anomalies))
    outcome = f"{verdict_of(results)}: {kinds}" if kinds else f"{verdict_of(results)}"
    return (
        f"the verdict depends on {guarantee.subject}, which the file does not state: pass {option}{guarantee.default} "
        f"if the system promises that ({outcome}), or {option}{guarantee.advice}"
    )


def _common_results(history: History, budget: Budgets) -> list[Result]:
    """Runs the checks that belong to no workload and need only a history. Returns those that did not pass."""
    checkers: list[Checker] = [UnhandledExceptions()]
    if any(op.invoke.final for op in history.operations):
        checkers.append(ReplicaAgreement())
    results = run_checkers(checkers, Recording(history), budget, time.monotonic)
    problems = [result for result in results if result.verdict is not Verdict.VALID]
    if unread := _unread_keys(history):
        reason = f"no final read of {min(unread)} succeeded, so a loss would go unnoticed"
        problems.append(Result(checker="final-reads", verdict=Verdict.UNKNOWN, reason=reason))
    return problems


def _unread_keys(history: History) -> list[str]:
    """Returns the written keys that clients tried to read after healing, without success."""
    healed = next((event.index for event in history.nemesis if event.f == HEAL), None)
    if healed is None:
        return []
    attempted = {key for op in history.operations if op.invoked > healed for key in read_keys(op.invoke)}
    return [str(key) for key in unread_writes(history, since=healed) if key in attempted]


def _check_read_modes(workload: Workload, history: History, budget: Budgets, options: WorkloadOptions) -> list[Result]:
    """Checks one workload. If its read modes have different checkers, each mode is checked on its own."""
    operations = [operation for operation in history.operations if workload.owns(operation)]
    modes = _read_modes(workload, operations)
    main_phase_modes = _read_modes(workload, _without_final_reads(operations))
    checkers = [workload.checkers(replace(options, read_mode=mode)) for mode in modes]
    modes_share_checkers = all(of_mode == checkers[0] for of_mode in checkers)
    if len(main_phase_modes) == 1 or modes_share_checkers:
        return check_workload(workload, replace(options, read_mode=main_phase_modes[0]), Recording(history), budget)
    results = []
    for mode in modes:
        subset = filter_history(history, partial(_is_update_or_read_in, mode))
        for result in check_workload(workload, replace(options, read_mode=mode), Recording(subset), budget):
            result.checker = f"{result.checker} ({mode or 'unnamed'} reads)"
            results.append(result)
    return results


def _without_final_reads(operations: Sequence[Operation]) -> Sequence[Operation]:
    """Leaves out a run's final reads, which may have another mode than the rest, unless it has no other reads."""
    updates = [op.invoked for op in operations if not is_read_only(op.f, op.invoke.value, op.invoke.read)]
    last_update = max(updates, default=-1)

    def is_final_read(op: Operation) -> bool:
        return op.invoked > last_update and (op.invoke.final or op.invoke.read == "linearizable")

    kept = [op for op in operations if not is_final_read(op)]
    return kept if any(op.invoke.read or op.f in READS for op in kept) else operations


def _read_modes(workload: Workload, operations: Sequence[Operation]) -> list[str | None]:
    """Returns the read modes of a workload's operations. None stands for reads without a mode, or for no reads."""
    named = sorted({op.invoke.read for op in operations if op.invoke.read is not None})
    if unknown := [mode for mode in named if mode not in READ_MODES]:
        raise BadInput(
            f"The reads of {workload.name} use the unknown read mode {', '.join(unknown)}: "
            f"choose from {', '.join(READ_MODES)}."
        )
    has_unnamed = any(op.f in READS and op.invoke.read is None for op in operations)
    return [None, *named] if has_unnamed or not named else [*named]


def _is_update_or_read_in(mode: str | None, operation: Operation) -> bool:
    requested = operation.invoke.read
    return requested == mode or (requested is None and operation.f not in READS)
