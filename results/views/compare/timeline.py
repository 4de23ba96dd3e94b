"""Summarizes a run over time for the comparison page: faults, leaders, latency and throughput."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.results.model.fault_intervals import kind_colours
from raftstorm.results.model.run_data import load_run
from raftstorm.results.storage.untrusted_values import microseconds, plain
from raftstorm.results.views.report.history_columns import fault_rows

STEPS: Final = 300
"""The number of time buckets, which is about as many as a chart can distinguish."""
SHORTEST_US: Final = 250_000
QUANTILES: Final = {"p50": 0.5, "p99": 0.99}


def timeline_data(run: Path) -> dict[str, Any]:
    """Returns the timeline data of a possibly incomplete run. Times are microseconds since the start of the run."""
    model = load_run(run).model
    end_us = microseconds(model.end_ns)
    step_us = max(SHORTEST_US, -(-end_us // STEPS))
    steps = end_us // step_us + 1
    return {
        "end": end_us,
        "faults": fault_rows(model.faults, kind_colours(model.faults), model.end_ns),
        "leaders": [
            {
                "from": microseconds(span.begin_ns),
                "to": microseconds(span.end_ns),
                "node": plain(span.node, 40),
                "term": None if span.term is None else str(span.term),
            }
            for span in model.leader_periods
        ],
        "times": [step * step_us for step in range(steps + 1)],
        **_series(model.operations, step_us, steps),
    }


def _series(operations: Sequence[Operation], step_us: int, steps: int) -> dict[str, list[float | None]]:
    """Returns the throughput and latency in milliseconds of successful operations per bucket. None ends each series."""
    latencies: dict[int, list[int]] = defaultdict(list)
    for operation in operations:
        if operation.outcome is EventType.OK and operation.completion is not None:
            step = microseconds(operation.completion.time) // step_us
            latencies[step].append(operation.completion.time - operation.invoke.time)
    rows = [sorted(latencies.get(step, ())) for step in range(steps)]
    return {
        "rate": [*(round(len(row) * 1e6 / step_us, 1) for row in rows), None],
        **{name: [*_quantiles(rows, share), None] for name, share in QUANTILES.items()},
    }


def _quantiles(rows: Sequence[Sequence[int]], share: float) -> Iterator[float | None]:
    for row in rows:
        yield round(max(row[int(share * (len(row) - 1))], 1000) / 1e6, 3) if row else None
