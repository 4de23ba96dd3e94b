"""Says in a few lines what a run or a list has shown, how hard its test was, and what it has not checked."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.promises import FAILOVER, REPLICATION, Outcome, PromiseRecord
from raftstorm.checkers.raft.scenario_log import tally
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.storage.recorded_cluster import tested_build
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.stored_verdict import StoredVerdict
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views import checklist
from raftstorm.results.views.fields import Field, Priority, grouped
from raftstorm.results.views.guarantee_text import guarantees
from raftstorm.results.views.isolation_text import isolation_lines

MAX_SKIP_REASONS: Final = 4
KEPT_SKIP_REASONS: Final = 2
LONG_WARNING: Final = 300
"""In characters. Such a warning usually quotes a log."""
EXPLAINING_WARNINGS: Final = ("overload", "unrecovered-node", "node-logs", "forms")
"""The kinds of warning that may explain or extend an anomaly."""


def scenario_fields(verdict: StoredVerdict) -> Iterator[Field]:
    plays = verdict.scenarios
    if not plays:
        return
    clusters = f", on {plural(len(verdict.runs), 'cluster')}" if verdict.runs else ""
    brief = tally(plays, names_misses=False) + clusters
    yield Field("Scenarios", plain(tally(plays), 4000) + clusters, Priority.VERY_HIGH, plain(brief, 2000))
    reasons = checklist.skipped(plays)
    for rank, reason in enumerate(reasons[:MAX_SKIP_REASONS]):
        priority = Priority.ESSENTIAL if rank < KEPT_SKIP_REASONS else Priority.LOW
        yield Field("" if rank else "Skipped", str(reason), priority)
    if len(reasons) > KEPT_SKIP_REASONS:
        yield Field("", f"the report has all {len(reasons)} reasons")


def shown_fields(verdict: StoredVerdict) -> Iterator[Field]:
    """Yields what has held. The names of the promises matter most if no line says that in plain words."""
    brief = guarantees(verdict, explains=False)
    for label, text in guarantees(verdict).items():
        yield Field(label, text, Priority.VERY_LOW, brief[label])
    for rank, line in enumerate(isolation_lines(verdict)):
        yield Field("Isolation", line, Priority.LOWEST if rank else Priority.HIGH)
    held = [record.name for record in _records(verdict, Outcome.HELD) if not caveat_of(record)]
    yield Field("Held", plain(", ".join(held), 2000), Priority.LOWEST if brief else Priority.HIGH)


def tested_field(verdict: StoredVerdict, run: RunInfo) -> Field:
    """Returns a text such as "etcd (version 3.4): 90 of 120 operations succeeded, under 4 faults (3 kill, 1 pause)"."""
    counts = verdict.operations
    text = f"{counts.ok:,} of {plural(counts.total, 'operation')} succeeded" if counts else ""
    kinds = ""
    if counts and verdict.faults is not None:
        applied = [row for row in verdict.faults if row.effective]
        text += f", under {plural(verdict.effective_faults, 'fault')}" if applied else ", without any fault"
        kinds = ", ".join(f"{row.effective} {plain(row.kind, 30)}" for row in applied)
    text = ": ".join(filter(None, (tested_build(run), text)))
    return Field("Tested", plain(f"{text} ({kinds})" if kinds else text, 2000), Priority.MEDIUM, plain(text, 2000))


def unchecked_fields(verdict: StoredVerdict) -> Iterator[Field]:
    """Leaves what does not apply to the report. The reasons for an inconclusive result have lines of their own."""
    partly = [(each.name, caveat_of(each)) for each in _records(verdict, Outcome.HELD) if caveat_of(each)]
    unchecked = [
        (each.name, "" if each.inconclusive else each.reason) for each in _records(verdict, Outcome.NOT_CHECKED)
    ]
    withdrawn = [entry for each in verdict.promises for entry in each.withdrawn.items()]
    unstated = {each.name for each in _records(verdict, Outcome.NOT_PROMISED) if not each.withdrawn}
    has_replicas = REPLICATION not in unstated
    if verdict.verdict == Verdict.VALID and FAILOVER in unstated and has_replicas:
        withdrawn.append((FAILOVER, "no failover_timeout_s"))
    for label, notes, priority in (
        ("Held in part", partly, Priority.HIGH),
        ("Not checked", unchecked, Priority.HIGH),
        ("Not promised", withdrawn, Priority.LOW),
    ):
        yield Field(label, grouped(notes), priority, plain(", ".join(dict(notes)), 2000))


def warning_fields(verdict: StoredVerdict) -> Iterator[Field]:
    """Yields the first warning, and counts all."""
    warnings = verdict.warnings
    if verdict.anomalies:
        warnings.sort(key=lambda gap: gap.kind not in EXPLAINING_WARNINGS)
    texts = [plain(gap.text, 2000) for gap in warnings]
    is_long = bool(texts) and len(texts[0]) > LONG_WARNING  # it would push out all other lines
    priority = Priority.LOWEST if is_long else Priority.VERY_HIGH
    if len(texts) == 1:
        yield Field("Warning", texts[0], priority, "the report has a warning about this run")
    elif texts:
        count = f"the report has {len(texts)} warnings about this run"
        yield Field("Warning", f"(1 of {len(texts)} in the report) {texts[0]}", priority, count)


def caveat_of(held: PromiseRecord) -> str:
    """Says what limits the evidence. The reason of an inconclusive record is about the run, and has its own line."""
    if held.inconclusive:
        return held.witness.caveat if held.witness else ""
    return held.reason


def _records(verdict: StoredVerdict, outcome: Outcome) -> Sequence[PromiseRecord]:
    return [record for record in verdict.promises if record.outcome is outcome]
