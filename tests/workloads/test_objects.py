"""Each object workload against a correct in-memory system and against buggy ones."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.operations.transaction_conditions import without_conditions
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Completion
from raftstorm.harness.plugins.workload import Workload, WorkloadOptions
from raftstorm.workloads.append import WORKLOAD as APPEND
from raftstorm.workloads.bank import WORKLOAD as BANK
from raftstorm.workloads.claims import WORKLOAD as CLAIMS
from raftstorm.workloads.counter import WORKLOAD as COUNTER
from raftstorm.workloads.leases import WORKLOAD as LEASES
from raftstorm.workloads.lock import WORKLOAD as LOCK
from raftstorm.workloads.lock import LockGenerator
from raftstorm.workloads.mutex import WORKLOAD as A_LONG_MUTEX
from raftstorm.workloads.queue import WORKLOAD as QUEUE
from raftstorm.workloads.rw_register import WORKLOAD as RW_REGISTER
from raftstorm.workloads.sessions import WORKLOAD as SESSIONS
from raftstorm.workloads.set import WORKLOAD as SET
from raftstorm.workloads.stream import WORKLOAD as STREAM
from raftstorm.workloads.transaction_generator import USUAL_OPS_PER_KEY
from raftstorm.workloads.unique_ids import WORKLOAD as UNIQUE_IDS
from raftstorm.workloads.watch import WORKLOAD as WATCH
from tests.harness.plugins.generator.simulation import simulate
from tests.workloads.runs import NODES, OPTIONS, Run

MUTEX = replace(
    A_LONG_MUTEX, operations=lambda *_: LockGenerator(after_unknown=None, busy_s=0.2, released_on_crash=True)
)
"""The mutex workload with short critical sections."""
ALL: list[Workload] = [
    SET,
    COUNTER,
    QUEUE,
    LOCK,
    LEASES,
    MUTEX,
    BANK,
    CLAIMS,
    APPEND,
    RW_REGISTER,
    UNIQUE_IDS,
    SESSIONS,
    WATCH,
    STREAM,
]


def name(value: object) -> str:
    return str(getattr(value, "name", value))


def mode(read_mode: str) -> WorkloadOptions:
    return WorkloadOptions(read_mode=read_mode, keys=3, ops_per_key=60, call_timeout_s=1.0)


@pytest.mark.heavy
@pytest.mark.parametrize("crashes", [False, True], ids=["calm", "crashes"])
@pytest.mark.parametrize("workload", ALL, ids=name)
def test_a_good_system_is_valid(workload: Workload, crashes: bool, tmp_path: Path) -> None:
    run = Run(workload, tmp_path, crashes=crashes, seconds=4.0 if crashes else 1.5)
    assert set(run.verdicts().values()) == {Verdict.VALID}, [(r.checker, r.reason) for r in run.results.values()]
    assert all(map(workload.owns, run.history.operations))
    assert not any(other.owns(op) for other in ALL if other is not workload for op in run.history.operations)


@pytest.mark.heavy
@pytest.mark.parametrize("read_mode", ["sequential", "stale"])
@pytest.mark.parametrize("workload", [SET, COUNTER, BANK, SESSIONS], ids=name)
def test_weak_reads_may_be_stale(workload: Workload, read_mode: str, tmp_path: Path) -> None:
    run = Run(workload, tmp_path, options=mode(read_mode), seconds=2.5)
    assert set(run.verdicts().values()) == {Verdict.VALID}, [(r.checker, r.reason) for r in run.results.values()]


@pytest.mark.heavy
@pytest.mark.parametrize(("workload", "checker"), [(SET, "set-full"), (COUNTER, "counter-bounds")], ids=name)
def test_weak_reads_checked_as_linearizable_are_invalid(workload: Workload, checker: str, tmp_path: Path) -> None:
    options = replace(mode("stale"), check_reads_as="linearizable")
    run = Run(workload, tmp_path, options=options, seconds=2.5)
    assert run.results["linearizable"].verdict is Verdict.INVALID
    assert checker in run.results


WRONG: list[tuple[Workload, str, Sequence[str]]] = [
    (SET, "loses-writes", ["set-full", "linearizable"]),
    (SET, "stale-reads", ["linearizable", "set-full"]),
    (COUNTER, "loses-writes", ["counter-bounds", "linearizable"]),
    (COUNTER, "acts-twice", ["linearizable", "counter-bounds"]),
    (COUNTER, "stale-reads", ["counter-bounds"]),
    (QUEUE, "loses-writes", ["total-queue", "linearizable"]),
    (QUEUE, "last-in-first-out", ["linearizable"]),
    (QUEUE, "acts-twice", ["total-queue"]),
    (LOCK, "gives-held-locks", ["fenced-locks", "linearizable"]),
    (LOCK, "takes-any-token", ["linearizable", "fenced-locks"]),
    (LEASES, "takes-any-token", ["fenced-locks"]),
    (LEASES, "repeats-tokens", ["fenced-locks"]),
    (MUTEX, "gives-held-locks", ["fenced-locks"]),
    (MUTEX, "takes-any-token", ["fenced-locks"]),
    (WATCH, "drops-events", ["watched-events"]),
    (WATCH, "repeats-events", ["watched-events"]),
    (WATCH, "tells-backwards", ["watched-events"]),
    (WATCH, "loses-writes", ["watched-events"]),
    (BANK, "half-transactions", ["bank"]),
    (BANK, "loses-writes", ["bank"]),
    (BANK, "acts-twice", ["bank"]),
    (CLAIMS, "old-ranges", ["linearizable"]),
    (CLAIMS, "loses-writes", ["linearizable"]),
    (CLAIMS, "stale-reads", ["linearizable"]),
    (APPEND, "loses-writes", ["list-append"]),
    (APPEND, "acts-twice", ["list-append"]),
    (APPEND, "half-transactions", ["list-append"]),
    (APPEND, "keeps-refused", ["list-append"]),
    (APPEND, "old-snapshots", ["list-append"]),
    (RW_REGISTER, "loses-writes", ["rw-register"]),
    (RW_REGISTER, "half-transactions", ["rw-register"]),
    (RW_REGISTER, "keeps-refused", ["rw-register"]),
    (RW_REGISTER, "old-snapshots", ["rw-register"]),
    (UNIQUE_IDS, "repeats-ids", ["unique-ids"]),
    (SESSIONS, "forgets-sessions", ["exactly-once"]),
    (SESSIONS, "acts-twice", ["exactly-once"]),
    (SESSIONS, "loses-writes", ["exactly-once"]),
    (SESSIONS, "stale-reads", ["linearizable"]),
    (STREAM, "loses-writes", ["exactly-once"]),
    (STREAM, "acts-twice", ["exactly-once"]),
    (STREAM, "forgets-names", ["exactly-once"]),
    (STREAM, "pushes-in", ["one-order"]),
]


@pytest.mark.heavy
@pytest.mark.parametrize(("workload", "bug", "checkers"), WRONG, ids=name)
def test_a_buggy_system_is_invalid(workload: Workload, bug: str, checkers: Sequence[str], tmp_path: Path) -> None:
    results = Run(workload, tmp_path, bug=bug, seconds=1.2).results
    for checker in checkers:
        assert results[checker].verdict is Verdict.INVALID, (checker, results[checker].reason)
        assert results[checker].anomalies


@pytest.mark.parametrize("workload", ALL, ids=name)
def test_too_few_operations_are_inconclusive(workload: Workload, tmp_path: Path) -> None:
    assert Run(workload, tmp_path, seconds=0.02).verdicts()["statistics"] is Verdict.UNKNOWN


@pytest.mark.heavy
@pytest.mark.parametrize("workload", ALL, ids=name)
def test_a_single_process_issues_every_operation(workload: Workload, tmp_path: Path) -> None:
    run = Run(workload, tmp_path, processes=1, seconds=5.0)
    assert run.verdicts()["statistics"] is Verdict.VALID, run.results["statistics"].reason


# Generated operations


def outcomes(run: Run) -> Counter[tuple[str, EventType]]:
    return Counter((op.f, op.outcome) for op in run.history.operations)


@pytest.mark.heavy
def test_locks_are_contended_and_change_hands(tmp_path: Path) -> None:
    run = Run(LOCK, tmp_path, seconds=8.0)
    counts = outcomes(run)
    assert counts["acquire", EventType.OK] > 100
    assert counts["acquire", EventType.FAIL] > 100
    assert counts["release", EventType.OK] >= counts["acquire", EventType.OK] - len(run.keys)
    holders = [op.process for op in run.history.operations if op.f == "acquire" and op.outcome is EventType.OK]
    assert len(set(holders)) == 6


@pytest.fixture(scope="module")
def leases(tmp_path_factory: pytest.TempPathFactory) -> Run:
    return Run(LEASES, tmp_path_factory.mktemp("leases"), seconds=8.0)


@pytest.mark.heavy
def test_leases_expire_while_held(leases: Run) -> None:
    assert leases.results["fenced-locks"].details["overlapping_beliefs"] > 10
    reported = Counter(op.completion.error for op in leases.history.operations if op.f == "release" and op.completion)
    assert reported["not-held"] > 10
    assert reported[None] > 50


@pytest.mark.heavy
def test_early_lease_expiry_is_detected(leases: Run) -> None:
    [_, times, _] = LEASES.own_checkers(WorkloadOptions())
    result = times.check(Recording(leases.history), Budget())
    assert result.verdict is Verdict.INVALID
    assert LEASES.own_checkers(WorkloadOptions(lease_share=None)) == LEASES.own_checkers(WorkloadOptions())[:1]


@pytest.mark.heavy
def test_a_mutex_is_held_for_a_while_and_ends_with_its_holder(tmp_path: Path) -> None:
    run = Run(MUTEX, tmp_path, crashes=True, seconds=8.0)
    locks = {op.value: op for op in run.history.operations if op.f == "acquire" and op.outcome is EventType.OK}
    releases = [op for op in run.history.operations if op.f == "release" and op.invoke.value in locks]
    held = [op.invoke.time - locks[op.invoke.value].invoke.time for op in releases]
    assert max(held) > 0.15e9
    assert {op.process for op in releases if op.process == locks[op.invoke.value].process}
    died = {op.process for op in run.history.operations if op.outcome is EventType.INFO}
    assert died
    assert not [op for op in releases if op.process != locks[op.invoke.value].process], "the next one holds nothing"


@pytest.mark.heavy
def test_a_lock_in_an_unknown_state_is_retired(tmp_path: Path) -> None:
    run = Run(LOCK, tmp_path, crashes=True, seconds=8.0)
    unknown = {op.key for op in run.history.operations if op.outcome is EventType.INFO}
    assert unknown
    for key in unknown:
        own = [op for op in run.history.operations if op.key == key]
        first = next(at for at, op in enumerate(own) if op.outcome is EventType.INFO)
        assert len(own) - first < 30


def test_queues_fill_and_are_drained(tmp_path: Path) -> None:
    run = Run(QUEUE, tmp_path)
    drained = {op.key for op in run.history.operations if op.f == "drain" and op.outcome is EventType.OK}
    assert drained == set(run.keys)
    assert outcomes(run)["dequeue", EventType.OK] > 200
    assert outcomes(run)["drain", EventType.OK] == len(run.keys)


@pytest.mark.heavy
def test_transfers_fail_on_insufficient_funds(tmp_path: Path) -> None:
    run = Run(BANK, tmp_path, seconds=8.0)
    errors = {op.completion.error for op in run.history.operations if op.outcome is EventType.FAIL and op.completion}
    assert errors == {"insufficient"}


@pytest.fixture(scope="module", params=[APPEND, RW_REGISTER], ids=name)
def transactions(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Run:
    options = WorkloadOptions(keys=3, ops_per_key=USUAL_OPS_PER_KEY, call_timeout_s=1.0, lease_share=None)
    return Run(request.param, tmp_path_factory.mktemp("transactions"), options=options, seconds=5.0)


@pytest.mark.heavy
def test_transactions_write_unique_values_and_retire_keys(transactions: Run) -> None:
    run = transactions
    all_steps = [step for op in run.history.operations for step in without_conditions(op.invoke.value)]
    written = [tuple(step[1:]) for step in all_steps if step[0] != "r"]
    assert len(set(written)) == len(written) > 300
    assert 48 <= max(Counter(key for key, _ in written).values()) < 60
    assert {len(op.value) for op in run.history.operations} >= {1, 2, 3, 4}
    last = [op for op in run.history.operations if op.invoke.time >= run.final_from]
    assert {step[1] for op in last for step in op.value} == {step[1] for step in all_steps}


@pytest.mark.parametrize("workload", [APPEND, RW_REGISTER], ids=name)
def test_failed_writes_do_not_retire_keys(workload: Workload, tmp_path: Path) -> None:
    source = workload.generator(OPTIONS, 6)
    fails = simulate(gen.limit(3000, source), outcome=lambda *_: (0.0, Completion(type=EventType.FAIL)))
    sent = [event.value for event in fails if event.type is EventType.INVOKE]
    assert {step[1] for steps in sent for step in without_conditions(steps)} == {
        f"{'append' if workload is APPEND else 'rw'}{number}" for number in range(OPTIONS.keys)
    }


@pytest.mark.heavy
def test_some_transactions_are_refused_after_they_have_written(transactions: Run) -> None:
    operations = transactions.history.operations
    refused = [op for op in operations if len(without_conditions(op.invoke.value)) < len(op.invoke.value)]
    assert {op.outcome for op in refused} == {EventType.FAIL}
    assert sum(op.invoke.value[0][0] != "r" for op in refused) > 13


def test_retries_through_other_nodes_get_the_same_response(tmp_path: Path) -> None:
    run = Run(SESSIONS, tmp_path)
    nodes: dict[tuple[str | None, int], set[str | None]] = {}
    indexes: dict[tuple[str | None, int], set[int | None]] = {}
    for op in run.history.operations:
        if op.f == "add" and op.outcome is EventType.OK and op.completion is not None:
            nodes.setdefault((op.key, op.value), set()).add(op.completion.node)
            indexes.setdefault((op.key, op.value), set()).add(op.completion.log_index)
    assert sum(len(used) == len(NODES) for used in nodes.values()) > 20
    assert all(len(reported) == 1 for reported in indexes.values())


def test_half_of_the_processes_only_read(tmp_path: Path) -> None:
    run = Run(COUNTER, tmp_path)
    done: dict[int, set[str]] = {}
    for op in run.history.operations:
        done.setdefault(op.process, set()).add(op.f)
    assert [sorted(done[process]) for process in range(6)] == [["add", "read"]] * 3 + [["read"]] * 3
    assert OPTIONS.ops_per_key >= max(Counter(op.key for op in run.history.operations).values()) - 36
