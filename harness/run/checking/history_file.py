"""Judges a history without a run: a file of ours or of another tool, without traces, logs or an experiment.

Any format can be judged by a model (checkers/library.py). Without a model, a history of ours is judged by the workload
that each operation's key belongs to.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import Any

from raftstorm.checkers import library
from raftstorm.checkers.checker import Recording
from raftstorm.checkers.formats import AUTO, UnknownFormat, read
from raftstorm.checkers.history import History, HistoryError
from raftstorm.checkers.judge import judge_one
from raftstorm.checkers.library import BadInitial, UnknownLevel, UnknownModel
from raftstorm.checkers.times import remark_on
from raftstorm.checkers.verdict import Result
from raftstorm.harness.errors import BadInput
from raftstorm.harness.run.checking.budgets import TIME_LIMIT_S, budgets
from raftstorm.harness.run.checking.verdict_json import verdict_object
from raftstorm.results.cause.evidence import Evidence
from raftstorm.results.cause.stored import with_causes
from raftstorm.results.text import encodable


@dataclass(frozen=True, kw_only=True)
class JudgeOptions:
    """How to judge a history. All fields except the last two are as in checkers/library.py."""

    model: str | None = None
    format: str = AUTO
    initial: Any = library.DEFAULT
    expect: str | None = None
    nil_reads_say_nothing: bool | None = None
    keyed: bool | None = None
    time_limit_s: float = TIME_LIMIT_S
    jobs: int | None = None


def judge_file(source: str, data: bytes, asked: JudgeOptions) -> tuple[dict[str, Any], History]:
    """The object that --json prints, and the history. `source` is the name of the data in messages.

    Raises BadInput if the data are not a history, if the request names something that does not exist, and if the
    history has operations that cannot be judged."""
    began = time.monotonic()
    try:
        history, format_ = _read(data, asked)
        results = _by_workloads(source, history, asked) if asked.model is None else _by_model(history, asked)
    except HistoryError as error:
        raise BadInput(f"{source} cannot be judged: {error}.") from error
    except (UnknownModel, UnknownFormat, UnknownLevel, BadInitial) as error:
        raise BadInput(str(error)) from error
    verdict = verdict_object(results, history, ())
    _point_into_file(verdict, history)
    return with_causes(verdict, Evidence.of(history)) | {
        "source": encodable(source),
        "format": format_,
        "model": asked.model,
        "algorithm": results[0].algorithm if asked.model is not None else None,
        "seed": None,
        "timed": history.timed,
        "remark": history.remark or remark_on(history) or None,
        "seconds": round(time.monotonic() - began, 3),
    }, history


def _read(data: bytes, asked: JudgeOptions) -> tuple[History, str]:
    if asked.model is not None:
        # A wrong request is reported before a long file is read.
        library.checker_for(asked.model, initial=asked.initial, expect=asked.expect)
        silent = asked.nil_reads_say_nothing
        return library.load(data, asked.model, format=asked.format, nil_reads_say_nothing=silent, keyed=asked.keyed)
    history, format_ = read(data, asked.format)
    if format_ != "raftstorm":
        raise BadInput(
            f"A history in {format_} does not say what kind of object it is about: name it with --model, "
            f"one of {', '.join(library.MODELS)}."
        )
    return history, format_


def _by_workloads(source: str, history: History, asked: JudgeOptions) -> list[Result]:
    from raftstorm.harness.run.checking.by_workload import (
        check_by_workload,  # which takes all that a run's judging does
    )

    return check_by_workload(source, history, asked.time_limit_s, asked.jobs)


def _by_model(history: History, asked: JudgeOptions) -> list[Result]:
    """Judges by the model, and reads in weaker modes by what these promise."""
    assert asked.model is not None
    with budgets(asked.time_limit_s, len(history.operations), asked.jobs) as budget:

        def judged(part: History) -> Result:
            initial, expect, model = asked.initial, asked.expect, asked.model
            assert model is not None
            return library.check(part, model, initial=initial, expect=expect, budget=budget(), clock=time.monotonic)

        if library.STRONG_READS.issuperset(history.read_modes):
            return [judged(history)]
        from raftstorm.checkers.read_modes import parted, weaker_reads  # which take all that grades reads

        by_promise = parted(history, asked.model)
        strong = judged(by_promise.strong)
        if by_promise.weaker is None:
            return [strong]
        graded = weaker_reads(None if asked.initial is library.DEFAULT else asked.initial)
        return [strong, judge_one(graded, Recording(by_promise.weaker), budget(), time.monotonic)]


def _point_into_file(verdict: dict[str, Any], history: History) -> None:
    """Anomalies name events by position; people look for lines."""
    for anomaly in verdict["anomalies"]:
        anomaly["lines"] = [history.line_of(index) for index in anomaly["operations"]]
    if not history.timed:
        verdict["latencies"] = []
