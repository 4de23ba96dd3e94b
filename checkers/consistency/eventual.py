"""Checks eventual consistency, as far as a finite history can show it.

No finite history contradicts the definition (Vogels, "Eventually Consistent", Commun. ACM 52(1), 2009), so this checks
that all processes agree at the end:

- The history is *quiet* after the last event of any possible write and of the nemesis. It has *settled* if that event
  confirms the final heal, after which a run waits for all nodes to catch up.
- A process's *final* read of a key is its last one invoked in the quiet period. Without any, the result is unknown.
  If the history marks reads of the key as final, only those count (see replica_agreement.py).
- Final reads of a key must agree, and must not return a value that an acknowledged write replaced. If they fail this in
  a history that has not settled, the result is unknown. The mode "eventual" promises no order of writes, so there
  only the initial value counts as replaced.
- An indeterminate write may take effect between two final reads, so its value is always accepted.
- A value with several possible writers is accepted if any of them may have been last.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from math import inf

from raftstorm.checkers.consistency.reads_from import is_write
from raftstorm.checkers.events import FINAL_RESTART, Event, EventType
from raftstorm.checkers.formatting.operation_text import when, with_key
from raftstorm.checkers.history import READS, History, Operation
from raftstorm.checkers.operations.operation_columns import Operations
from raftstorm.checkers.operations.selection import select
from raftstorm.checkers.promises import CONVERGENCE
from raftstorm.checkers.replica_agreement import is_final, settled_reads
from raftstorm.checkers.sequential.steps import RegisterStep
from raftstorm.checkers.verdict import Anomaly


@dataclass(frozen=True)
class Convergence:
    """The result of the convergence check: the number of final reads examined, and the anomalies among them."""

    final_reads: int
    anomalies: Sequence[Anomaly]


@dataclass(frozen=True)
class QuietPeriod:
    """The final part of a history, following event `after`, in which there are no writes or faults."""

    after: int
    settled: bool
    restart: float = inf
    """The index of the final restart. Each process has a final read before it, and each node one after it."""


def find_quiet_period(history: History) -> QuietPeriod:
    last = max((event.index for event in history.nemesis if event.f != FINAL_RESTART), default=-1)
    restart = next((event.index for event in history.nemesis if event.f == FINAL_RESTART), inf)
    healed = max((event.index for event in history.nemesis if _healed(event)), default=None)
    writes = Operations.of(select(history.operations, _may_have_written))
    last = max(last, writes.last_event())
    return QuietPeriod(last, last == healed, restart)


def _may_have_written(operation: Operation) -> bool:
    return operation.f not in READS and operation.outcome is not EventType.FAIL and not operation.invoke.probe


def _healed(event: Event) -> bool:
    return event.f == "heal" and event.type is EventType.OK


def check_convergence(steps: Sequence[RegisterStep], quiet: QuietPeriod, initial: bytes) -> Convergence:
    """Checks the final reads. `steps` holds the writes and the reads of one mode."""
    steps = _without_late_probes(steps, quiet)
    final: dict[tuple[str | None, int | str | None], RegisterStep] = {}
    for step in steps:
        if step.invoked > quiet.after and not is_write(step):
            op = step.operation
            final[step.key, op.node if op.invoked > quiet.restart else op.process] = step
    by_key: dict[str | None, list[RegisterStep]] = {}
    for (key, _), step in final.items():
        by_key.setdefault(key, []).append(step)
    final_steps = _final_steps(steps)
    settled = {op.invoked for op in settled_reads(step.operation for step in final_steps)}
    marked: dict[str | None, list[RegisterStep]] = {}
    every_round: dict[str | None, list[RegisterStep]] = {}
    for step in final_steps:
        if step.operation.invoke.final:
            every_round.setdefault(step.key, []).append(step)
        if step.invoked in settled:
            marked.setdefault(step.key, []).append(step)
    by_key |= marked
    writes: dict[str | None, list[RegisterStep]] = {key: [] for key in by_key}
    for step in steps:
        if step.writes is not None and step.key in writes:
            writes[step.key].append(step)
    anomalies = [found for key, reads in by_key.items() for found in disagreement(reads, writes[key], initial)]
    for anomaly in anomalies:  # a wrong value on which all nodes agree violates the workload's own promise
        own, rounds = writes[anomaly.key], every_round.get(anomaly.key, ())
        was_right = any(not any(disagreement([read], own, initial)) for read in rounds)
        if was_right or len({read.reads for read in by_key[anomaly.key]}) > 1:
            anomaly.promise = CONVERGENCE
    return Convergence(sum(map(len, by_key.values())), anomalies)


def _final_steps(steps: Sequence[RegisterStep]) -> list[RegisterStep]:
    """Returns the steps that are marked as final, without creating the operations of the others."""
    marked = {op.invoked for op in select(steps[0].table, is_final)} if steps else set()
    return [step for step in steps if step.invoked in marked]


def _without_late_probes(steps: Sequence[RegisterStep], quiet: QuietPeriod) -> list[RegisterStep]:
    """Ends a key's steps at a probe's write in the quiet period, unless the run then waited for the key to converge."""
    awaited = {step.key for step in _final_steps(steps) if step.operation.invoke.final}
    ends: dict[str | None, float] = {}
    for step in steps:
        if step.invoked > quiet.after and is_write(step) and step.operation.invoke.probe:
            ends[step.key] = min(step.invoked, ends.get(step.key, inf))
    return [step for step in steps if step.key in awaited or step.invoked < ends.get(step.key, inf)]


def disagreement(reads: Sequence[RegisterStep], writes: Sequence[RegisterStep], initial: bytes) -> Iterator[Anomaly]:
    """Yields at most one anomaly for a key's final reads."""
    certain = [step for step in writes if step.is_ok]
    open_values = {step.writes for step in writes if not step.is_ok}
    latest = max(certain, key=lambda step: step.invoked, default=None)
    settled: dict[bytes | None, RegisterStep] = {}
    for read in reads:
        if read.reads in open_values:
            continue
        old = _replaced(read, certain, latest, initial)
        if old is not None:
            yield old
            return
        settled.setdefault(read.reads, read)
    if len(settled) > 1:
        one, other = list(settled.values())[:2]
        yield Anomaly(
            kind="no-agreement",
            key=one.key,
            operations=sorted([one.invoked, other.invoked]),
            text=f"{with_key(one.operation)}, and {with_key(other.operation)}, each as its final read "
            "after all writes and faults",
        )


def _replaced(
    read: RegisterStep, certain: Sequence[RegisterStep], latest: RegisterStep | None, initial: bytes
) -> Anomaly | None:
    if latest is None or latest.writes == read.reads:
        return None
    written = [step for step in certain if step.writes == read.reads]
    if any(step.returned >= latest.invoked for step in written):
        return None
    source = max(written, key=lambda step: step.returned, default=None)
    if read.reads != initial and (source is None or read.operation.invoke.read == "eventual"):
        return None
    from_where = "the initial value" if source is None else _written_by(source.operation)
    return Anomaly(
        kind="not-converged",
        key=read.key,
        operations=sorted(each.invoked for each in (read, latest, source) if each is not None),
        text=f"{with_key(read.operation)}, {from_where}, as its final read after all writes and faults, "
        f"although later {with_key(latest.operation)}",
    )


def _written_by(write: Operation) -> str:
    return f"which process {write.process} had {'written' if write.outcome is EventType.OK else 'sent'} {when(write)}"
