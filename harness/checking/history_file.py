"""Checks a standalone history file, which has no traces, logs or experiment.

Without --model, a history.jsonl whose operations all belong to known workloads is checked as after a run. For any other
file, the model is inferred.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from raftstorm.checkers import library
from raftstorm.checkers.catalog.model_catalog import infer_model
from raftstorm.checkers.catalog.response_validation import has_acknowledgements, validate_transactions
from raftstorm.checkers.checker import CHECK_TIME_LIMIT_S
from raftstorm.checkers.coverage.gaps import assess_file
from raftstorm.checkers.formats import AUTO, UnknownFormat
from raftstorm.checkers.formats.format_template import format_template
from raftstorm.checkers.history import History, HistoryError
from raftstorm.checkers.library import BadOption, Model, UnknownModel
from raftstorm.checkers.operations.timestamp_order import verdict_of
from raftstorm.checkers.readings import check_every_reading, describe_checked, open_question
from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness.checking.history_source import load_format, load_model
from raftstorm.harness.checking.time_budgets import budgets
from raftstorm.harness.checking.verdict_json import verdict_object
from raftstorm.harness.errors import BadInput
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.verdict_json import with_causes
from raftstorm.results.storage.sanitize import encodable
from raftstorm.results.views.contained import with_explanation


@dataclass(frozen=True, kw_only=True)
class CheckOptions:
    """The options of `raftstorm check`. See checkers/library.py for their meaning."""

    model: str | None = None
    format: str = AUTO
    initial: Any = library.DEFAULT
    guarantee: str | None = None
    ignore_nil_reads: bool | None = None
    keyed: bool | None = None
    order: str | None = None
    map: str | None = None
    time_limit_s: float = CHECK_TIME_LIMIT_S
    jobs: int | None = None

    def reject_model_options(self, *, stored_run: bool = False) -> None:
        """Raises BadInput for options that checking by workload would ignore."""
        given = {
            "--initial": self.initial is not library.DEFAULT,
            "--nil-reads": self.ignore_nil_reads is not None,
            "--format": stored_run and self.format not in (AUTO, "raftstorm"),
            "--map": stored_run and self.map,
            "--keyed": stored_run and self.keyed,
            "--order": stored_run and self.order == "time",
        }
        for option in filter(given.get, given):
            raise BadInput(
                f"{option} needs --model: without a model, the history is checked by its workloads' own checkers."
            )


def check_file(
    source: str, data: bytes | Mapping[str, bytes], options: CheckOptions, workload: str | None = None
) -> tuple[dict[str, Any], History]:
    """Checks a history file, and returns the object that --json prints together with the history.

    Raises BadInput. `source` names the data in messages. `workload` is the Maelstrom workload that its path
    indicates."""
    began = time.monotonic()
    try:
        model = None if options.model is None else load_model(options.model)
        if model is not None:  # report bad options before reading a large file
            library.checker_for(model, initial=options.initial, expect=options.guarantee)
        history, format_ = library.load(
            data,
            model,
            format=load_format(options.format),
            ignore_nil_reads=options.ignore_nil_reads,
            keyed=options.keyed,
            order=options.order,
            map=options.map,
        )
        if model is None and not (format_ == "raftstorm" and _belongs_to_workloads(history)):
            model = library.model_named(workload or infer_model(history))
            library.validate_nil_reads(model, options.ignore_nil_reads)
            origin = "the directory name" if workload else "the operations"
            history = history.with_remark(f"Inferred --model {model.name} from {origin}.")
        results = _check_by_workload(source, history, options) if model is None else _check(history, model, options)
    except HistoryError as error:
        raise BadInput(f"{source} cannot be checked: {error}.") from error
    except (UnknownModel, UnknownFormat, BadOption) as error:
        raise BadInput(str(error)) from error
    history = history.with_remark(*(result.details.pop("remark", "") for result in results))
    as_checked = history if model is None else library.with_standard_responses(history, model)
    verdict = _file_verdict(results, history, data) | {
        "source": encodable(source),
        "format": encodable(options.format) if options.format.endswith(".py") else format_,
        "model": None if model is None else encodable(model.name),
        "algorithm": None if model is None else results[0].algorithm,
        "seed": None,
        "map": history.mapping or None,
        "timed": history.timed,
        "remark": history.remark or None,
    }
    verdict = with_explanation(verdict, "the causes", lambda each: with_causes(each, Evidence.of(as_checked)))
    return verdict | {"seconds": round(time.monotonic() - began, 3)}, as_checked


def _file_verdict(results: list[Result], history: History, data: bytes | Mapping[str, bytes]) -> dict[str, Any]:
    """Builds a verdict whose anomalies point to lines of the file."""
    checked = [describe_checked(history)] if verdict_of(results) is Verdict.VALID else []
    verdict = verdict_object(results, history, (), [*checked, *assess_file(history)])
    for anomaly in verdict["anomalies"]:
        anomaly["lines"] = [history.line_of(index) for index in anomaly["operations"]]
    if not history.timed:
        verdict["latencies"] = []
    if verdict_of(results) is Verdict.UNKNOWN and isinstance(data, bytes) and open_question(history):
        verdict["format_file"] = format_template(data, history.mapping) or None
    return verdict


def _check(history: History, model: Model, options: CheckOptions) -> list[Result]:
    with budgets(options.time_limit_s, len(history.operations), options.jobs) as budget:
        return library.check_all(history, model, options.initial, options.guarantee, budget, time.monotonic)


def _belongs_to_workloads(history: History) -> bool:
    from raftstorm.harness import plugins

    if has_acknowledgements(history):  # only the models interpret those
        return False
    workloads = [plugins.load("workload", name) for name in plugins.names("workload")]
    operations = history.operations
    for op in map(operations.__getitem__, range(len(operations))):  # iterating would keep them all in memory
        if not workloads[0].owns(op):  # try the latest owner first
            workloads.sort(key=lambda workload: not workload.owns(op))
            if not workloads[0].owns(op):
                return False
    return True


def _check_by_workload(source: str, history: History, options: CheckOptions) -> list[Result]:
    from raftstorm.harness.checking.by_workload import check_by_workload  # slow to import

    options.reject_model_options()
    validate_transactions(history)
    return check_every_reading(
        history, lambda each: check_by_workload(source, each, options.time_limit_s, options.jobs, options.guarantee)
    )
