"""Chooses the operations and faults that the report of a long run shows singly, and sums up all for its overview."""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.selection import position_of_index, position_of_time
from raftstorm.results.analysis.read_consistency import modes
from raftstorm.results.model.fault_intervals import Fault
from raftstorm.results.model.run_data import RunData
from raftstorm.results.storage.claims import Cause
from raftstorm.results.storage.untrusted_values import microseconds, plain
from raftstorm.results.views.report.anomalies import AnomalyView
from raftstorm.results.views.report.history_columns import OUTCOMES

if TYPE_CHECKING:
    from raftstorm.checkers.operations.event_columns import Column

MAX_OPERATIONS: Final = 120_000
"""A longer history is excerpted, and its excerpt is no larger than this."""
BLOCK: Final = 1_000
"""Operations are chosen in blocks of this many: that of a cited operation, and those on either side."""
MAX_BUCKETS: Final = 1_000
STEPS: Final = 40
"""The latency levels per decade, as in history.js."""
_KIND: Final = attrgetter("f", "outcome")


class Excerpt(NamedTuple):
    operations: Sequence[Operation]
    faults: Sequence[Fault]
    overview: dict[str, Any] | None = None
    """None if nothing is left out."""


def excerpt_of(data: RunData, views: Sequence[AnomalyView], causes: Sequence[Cause]) -> Excerpt:
    model, operations = data.model, data.model.operations
    if len(operations) <= MAX_OPERATIONS:
        return Excerpt(list(operations), model.faults)
    cited = _cited_positions(data, views, causes)
    blocks = dict.fromkeys((at // BLOCK + side) * BLOCK for at in cited for side in (0, -1, 1))
    stretches: list[range] = []
    for first in sorted([each for each in blocks if 0 <= each < len(operations)][: MAX_OPERATIONS // BLOCK]):
        start = stretches.pop().start if stretches and stretches[-1].stop == first else first
        stretches.append(range(start, min(first + BLOCK, len(operations))))
    periods = [(operations[each[0]].invoke.time, operations[each[-1]].invoke.time) for each in stretches]
    faults = {fault.id for period in periods for fault in model.during(*period)}
    return Excerpt(
        [op for stretch in stretches for op in operations[stretch.start : stretch.stop]],
        [fault for fault in model.faults if fault.id in faults],
        _overview(operations, model.end_ns) | {"periods": [[*map(microseconds, period)] for period in periods]},
    )


def _cited_positions(data: RunData, views: Sequence[AnomalyView], causes: Sequence[Cause]) -> list[int]:
    """Returns where in the history the end is, and whatever the page links to, the most important first."""
    model = data.model
    times = [model.end_ns, *(phase.end for phase in model.info.phases if phase.name == "main")]
    times += [claim.time for cause in causes for claim in cause.claims]
    times += [op.invoke.time for view in views for op in view.operations]
    times += [view.details.get("time") for view in views]
    examples = [each for mode in modes(data.result) for each in (*mode.worst, *mode.explanations)]
    indexes = [int(index) for each in examples for index in each.jump.split(",") if index]
    return [
        *(position_of_time(model.operations, time) for time in times if type(time) is int),
        *(position_of_index(model.operations, index) for index in indexes),
    ]


def _overview(operations: Sequence[Operation], end_ns: int) -> dict[str, Any]:
    """Counts the completions in each bucket of `step` microseconds by name and outcome, and by level of latency."""
    import numpy as np  # the report of a short history does not need it

    from raftstorm.checkers.operations.operation_columns import OK, Operations

    steps_ns = (digit * 10**power for power in range(3, 19) for digit in (1, 2, 5))
    step_ns = next(step for step in steps_ns if step * MAX_BUCKETS > end_ns)
    table = Operations.of(operations)
    bucket = table.done // step_ns
    kinds = {kind: number for number, kind in enumerate(table.tally(_KIND))}
    kind = table.answers(lambda op: kinds[_KIND(op)], np.int64)
    labels = [(plain(f), OUTCOMES[outcome]) for f, outcome in kinds]
    is_ok = table.outcome == OK
    latency_us = np.maximum((table.done - table.called)[is_ok] / 1000, 1)
    level = (np.log10(latency_us) * STEPS).astype(np.int64)
    return {
        "step": step_ns // 1000,
        "counts": [(at, *labels[number], count) for at, number, count in _count_pairs(bucket, kind)],
        "levels": _count_pairs(bucket[is_ok], level),
    }


def _count_pairs(first: Column, second: Column) -> list[tuple[int, int, int]]:
    """Returns each distinct pair of numbers with its count. Those of `second` are not negative."""
    import numpy as np

    width = int(second.max(initial=0)) + 1
    pairs, counts = np.unique(first * width + second, return_counts=True)
    return [(*divmod(pair, width), count) for pair, count in zip(pairs.tolist(), counts.tolist(), strict=True)]
