"""What a run was like over time, to be drawn beside another: faults, leaders, latency, and how much was served."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from raftstorm.checkers.events import NEMESIS, EventType
from raftstorm.checkers.history import Operation
from raftstorm.results.report import leadership
from raftstorm.results.report.faults import kinds, pair
from raftstorm.results.report.history_columns import fault_rows
from raftstorm.results.report.run_data import read
from raftstorm.results.report.untrusted_values import microseconds

STEPS: Final = 300
"""As many as can be told apart beside each other."""
SHORTEST_US: Final = 250_000
QUANTILES: Final = {"p50": 0.5, "p99": 0.99}


def course(run: Path) -> dict[str, Any]:
    """Times are microseconds of run time. A run may be there in part, as in its report."""
    material = read(run)
    faults = pair(event for event in material.events if event.process == NEMESIS)
    leaders = leadership.leaders(leadership.best(material))
    end_us = microseconds(material.end_ns)
    step_us = max(SHORTEST_US, -(-end_us // STEPS))
    steps = end_us // step_us + 1
    return {
        "end": end_us,
        "faults": fault_rows(faults, kinds(faults), material.end_ns),
        "leaders": [
            {
                "from": microseconds(span.begin_ns),
                "to": microseconds(span.end_ns),
                "node": span.node,
                "term": None if span.term is None else str(span.term),
            }
            for span in leaders
        ],
        "times": [step * step_us for step in range(steps + 1)],
        **_measured(material.operations, step_us, steps),
    }


def _measured(operations: Sequence[Operation], step_us: int, steps: int) -> dict[str, list[float | None]]:
    """Of the operations that were ok, by when they were answered: how many a second, and how many milliseconds they
    took. The last value ends each line."""
    took: dict[int, list[int]] = defaultdict(list)
    for operation in operations:
        if operation.outcome is EventType.OK and operation.completion is not None:
            step = microseconds(operation.completion.time) // step_us
            took[step].append(operation.completion.time - operation.invoke.time)
    rows = [sorted(took.get(step, ())) for step in range(steps)]
    return {
        "rate": [*(round(len(row) * 1e6 / step_us, 1) for row in rows), None],
        **{name: [*_quantiles(rows, share), None] for name, share in QUANTILES.items()},
    }


def _quantiles(rows: Sequence[Sequence[int]], share: float) -> Iterator[float | None]:
    for row in rows:
        yield round(max(row[int(share * (len(row) - 1))], 1000) / 1e6, 3) if row else None
