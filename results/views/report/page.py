"""Renders report.html from the templates.

The content security policy allows only scripts with a known hash and forbids all network access. A value that evaded
escaping could therefore neither run nor leak data.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
from jinja2 import ChainableUndefined, Environment
from markupsafe import Markup

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.events import LOAD, NOTE, EventType
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import History
from raftstorm.checkers.operations import selection
from raftstorm.checkers.raft.catalog import invariant_title
from raftstorm.checkers.raft.scenario_log import tally
from raftstorm.results.analysis.cause.direct_violations import stated_time
from raftstorm.results.analysis.cause.verdict_json import address
from raftstorm.results.analysis.read_consistency import modes, stale_reads
from raftstorm.results.model.fault_intervals import kind_colours, note_text
from raftstorm.results.model.run_data import RunData, from_history, load_run
from raftstorm.results.storage.claims import Cause, Claim
from raftstorm.results.storage.failing_steps import FailingStep
from raftstorm.results.storage.recorded_cluster import recorded_backend, system_name, tested_build
from raftstorm.results.storage.store import RunFolder, write_atomically
from raftstorm.results.storage.stored_verdict import Availability, decode_verdict
from raftstorm.results.storage.untrusted_values import (
    inline,
    is_flat,
    microseconds,
    option,
    plain,
    pretty,
    show,
)
from raftstorm.results.views import availability_text, checklist, formatting
from raftstorm.results.views.bare_verdict import bare_lines
from raftstorm.results.views.contained import contained, contained_value
from raftstorm.results.views.event_lanes import event_lanes
from raftstorm.results.views.guarantee_text import guarantees
from raftstorm.results.views.headline import anomaly_title, headline
from raftstorm.results.views.isolation_text import isolation_lines
from raftstorm.results.views.report import timeline_tracks
from raftstorm.results.views.report.anomalies import (
    MAX_DRAWN,
    AnomalyView,
    anomaly_numbers,
    causes_of,
    describe_anomalies,
    group_by_cause,
)
from raftstorm.results.views.report.anomaly_diagram import MAX_OPERATIONS, DiagramContext, response_ns, window
from raftstorm.results.views.report.excerpt import Excerpt, excerpt_of
from raftstorm.results.views.report.history_columns import OUTCOME_NAMES, columns, fault_rows
from raftstorm.results.views.report.list_page import list_variables
from raftstorm.results.views.report.log_panel import log_panel
from raftstorm.results.views.report.messages import MessageDiagram, fault_bars, message_columns, read_messages
from raftstorm.results.views.report.order_view import order_view
from raftstorm.results.views.report.timeline_tracks import probability_track
from raftstorm.results.views.report.violation_diagram import draw_violation
from raftstorm.results.views.template_cache import html_environment

_HERE: Final = Path(__file__).parent
STYLES: Final = ("shared/style.css", "style.css", "cause.css", "logs.css", "workspace.css")
SCRIPTS: Final = (
    "shared/basics.js",
    "shared/axis.js",
    "shared/timeline.js",
    "shared/tracks.js",
    "history.js",
    "search.js",
    "operations.js",
    "logs.js",
    "failure_probability.js",
    "workspace.js",
    "explorer.js",
    "messages.js",
    "messages_controls.js",
    "page.js",
)

MAX_CHARACTERS: Final = 1200
_PUNCTUATION: Final = re.compile(r"^([\s,;:.]*)(.*?)([\s,;:]*)$", re.DOTALL)


def render(run_folder: Path, recording: Recording | None = None, *, is_running: bool = False) -> Path:
    """Writes report.html into the run directory and returns its path. Raises StoreError if it cannot be written."""
    folder = RunFolder(Path(run_folder))
    html = page_of(folder, recording, is_running=is_running)
    report = folder.report_path
    write_atomically(report, html.encode("utf-8", "replace"))
    return report


def page_of(folder: RunFolder, recording: Recording | None = None, *, is_running: bool = False) -> str:
    return contained_value(
        "the report",
        lambda: _run_page(folder, recording, is_running=is_running),
        lambda error: _bare_page(folder.verdict() or {}, error),
    )


def _run_page(folder: RunFolder, recording: Recording | None, *, is_running: bool) -> str:
    if folder.is_list:
        return _environment().get_template("list.html.j2").render(style=_assets()["style"], **list_variables(folder))
    return page(load_run(folder.path, recording, is_running=is_running), is_part=folder.whole != folder)


def render_history(path: Path, verdict: Mapping[str, Any], history: History) -> Path:
    """Writes the report of a standalone history. Raises StoreError if it cannot be written."""
    html = contained_value("the report", lambda: page(from_history(verdict, history)), partial(_bare_page, verdict))
    write_atomically(path, html.encode("utf-8", "replace"))
    return path


def _bare_page(verdict: Mapping[str, Any], error: str) -> str:
    return _environment().get_template("bare_page.html.j2").render(lines=bare_lines(decode_verdict(verdict), error))


def page(data: RunData, *, is_part: bool = False) -> str:
    return _environment().get_template("page.html.j2").render(is_part=is_part, **_template_variables(data))


@cache
def _environment() -> Environment:
    environment = html_environment(_HERE)
    environment.undefined = ChainableUndefined  # tolerates fields that another version did not write
    environment.keep_trailing_newline = True
    environment.filters |= {
        "seconds": formatting.seconds_text,
        "duration": formatting.duration_text,
        "plain": plain,
        "show": show,
        "pretty": pretty,
        "option": option,
        "inline": inline,
        "invariant": invariant_title,
    }
    environment.tests |= {"flat": is_flat}
    environment.globals |= {
        "guarantee": formatting.guarantee,
        "label": formatting.label,
        "decimals_of": formatting.decimals_of,
        "response_time": response_ns,
        "outcome_text": formatting.outcome_text,
        "links": links,
        "event_lanes": event_lanes,
        "plural": plural,
        "tally": tally,
        "families": checklist.families,
        "skipped": checklist.skipped,
    }
    return environment


def _template_variables(data: RunData) -> dict[str, Any]:
    model, verdict = data.model, data.result
    colours = kind_colours(model.faults)
    context = DiagramContext(model.faults, colours, model.leader_periods, model.end_ns)
    word, sentence = formatting.describe_verdict(data.verdict)
    if data.is_running:
        word, sentence = "Running", "This page shows what has been recorded so far. The history is checked at the end."
    others = [event for event in model.nemesis if event.fault is None]  # notes, load changes and final steps
    return {
        **_assets(),
        **_findings(data, context),
        **_availability(verdict.availability, context),
        "name": data.name,
        "standalone": data.standalone,
        "timed": data.timed,
        "line_of": data.line_of,
        "run": model.info,
        "system": system_name(model.info),
        "verdict": verdict,
        "build": tested_build(model.info),
        "guarantees": guarantees(verdict),
        "running": data.is_running,
        "word": word,
        "sentence": sentence,
        "results": formatting.worst_first(verdict.checkers),
        "symbols": formatting.SYMBOLS,
        "replay": data.replay_command,
        "bug_report": data.bug_report,
        "stacks": data.stacks,
        "kept_data": data.kept_data,
        "facts": _facts(data),
        "modes": modes(verdict),
        "isolation": isolation_lines(verdict),
        "faults": model.faults,
        "notes": [(event.time, note_text(event)) for event in others if event.f in (LOAD, NOTE)],
        "healings": [event for event in others if event.f not in (LOAD, NOTE) and event.type is not EventType.INVOKE],
        "colours": colours,
        "fault_table": verdict.faults,
        "latencies": verdict.latencies,
        "end_ns": model.end_ns,
        "options": model.info.options,
        "nodes": data.nodes,
        "node_names": data.node_names,
        "simulated": recorded_backend(model.info).simulated,
    }


def _findings(data: RunData, context: DiagramContext) -> dict[str, Any]:
    """Returns the variables for the anomalies and their causes, and for the history, messages and logs around them."""
    verdict, causes = data.result, causes_of(data)
    views: Sequence[AnomalyView] = describe_anomalies(data, context, causes)
    missing = [*data.missing]
    with contained("the diagrams of the violations", missing.append):
        views = _with_violation_diagrams(data, context, views)
    groups = group_by_cause(views, causes)
    excerpt = excerpt_of(data, views, causes)
    messages = logs = order = step = None
    with contained("the messages", missing.append):
        messages = _message_diagram(data, [group.illustrated for group in groups[:1]] + [*views])
    with contained("the logs", missing.append):
        logs = None if data.standalone else log_panel(data, views, causes, excerpt.faults)
    if groups:
        step = _failing_step(data, groups[0].illustrated)
        with contained("the longest valid order", missing.append):
            order = order_view(data, [view.position for view in (groups[0].clearest, *groups[0].rest)])
    return {
        "missing": missing,
        "excerpt": excerpt,
        "history_json": embed_json(_timeline_data(data, context, excerpt, causes)),
        "causes": causes,
        "anomalies": views,
        "unlisted": len(verdict.anomalies) - len(views),
        "groups": groups,
        "headline": headline(verdict, groups[0].clearest.position, causes) if groups else None,
        "order": order,
        "step": step,
        "state_parts": [] if step is None else _state_parts(step),
        "messages": messages,
        "messages_json": None if messages is None else embed_json(_message_data(messages, context, views)),
        "logs": logs,
        "logs_json": embed_json(logs),
    }


def _failing_step(data: RunData, view: AnomalyView) -> FailingStep | None:
    violation = (view.details.get("rule"), stated_time(data.result.anomalies[view.position]))
    return next((step for step in data.failing_steps if (step.rule, step.time) == violation), None)


def _state_parts(step: FailingStep) -> list[str]:
    """Returns the parts of the state that some node has."""
    states = [*step.states.values(), step.before]
    names = dict.fromkeys(name for state in states for name in state)
    return [name for name in names if any(state.get(name) for state in states)]


def _with_violation_diagrams(
    data: RunData, context: DiagramContext, views: Sequence[AnomalyView]
) -> Sequence[AnomalyView]:
    """Adds message diagrams to the violations that the simulator detected, which have no operations to draw."""
    anomalies = data.result.anomalies

    def with_diagram(view: AnomalyView) -> AnomalyView:
        if data.messages is None or view.checker != "simulation" or view.operations:
            return view
        try:
            drawing = draw_violation(data.messages, data.node_names, anomalies[view.position], context)
        except OSError:  # the file was removed in the meantime
            return view
        return replace(view, drawing=drawing or view.drawing)

    return [with_diagram(view) for view in views]


def _availability(details: Availability, context: DiagramContext) -> dict[str, Any]:
    bucket_s = max(details.width_s, 1)
    return {
        "bucket_s": bucket_s,
        "strips": availability_text.strips(details),
        "fault_spans": availability_text.spans(context.faults, list(context.colours), context.end_ns, bucket_s),
        "normal_rate": details.normal_per_s,
        "recovered": availability_text.by_fault(details),
        "failover": availability_text.failover_text(details),
        "failovers": availability_text.failover_rows(details),
        "recovery": availability_text.recovery_text(details),
        "recovery_kinds": availability_text.by_kind(details),
        "recovery_titles": [title for _, title in availability_text.RECOVERY],
    }


def _facts(data: RunData) -> list[tuple[str, str]]:
    """Returns the key figures of the run, counted from the history."""
    model, verdict = data.model, data.result
    outcomes = selection.tally(model.operations, lambda op: op.outcome)
    facts = [
        (f"{outcomes.total():,}", "operation" if outcomes.total() == 1 else "operations"),
        (f"{outcomes[EventType.OK]:,}", "ok"),
        (f"{outcomes[EventType.FAIL]:,}", "failed"),
        (f"{outcomes[EventType.INFO]:,}", "indeterminate"),
    ]
    if model.faults or not data.standalone:
        # The verdict's count leaves out faults that met no traffic. It is preferred, because the banner shows it too.
        effective = sum(each.effective for each in model.faults) if verdict.faults is None else verdict.effective_faults
        facts.append((f"{effective:,} of {len(model.faults):,}", "faults took effect"))
        nodes = len(model.info.nodes)
        facts.append((f"{nodes or '–'}", "node" if nodes == 1 else "nodes"))
    if data.timed:
        facts.append((f"{model.end_ns / 1e9:.1f} s", "of history"))
    return facts


def _timeline_data(data: RunData, context: DiagramContext, excerpt: Excerpt, causes: Sequence[Cause]) -> dict[str, Any]:
    """Returns the data for the interactive timeline."""
    verdict = data.result
    anomalies = [verdict.anomalies[position] for position in anomaly_numbers(verdict, causes)]
    numbers: dict[int, int] = {}
    # In reverse, so that an operation of several anomalies is left with the number of the first.
    for number, anomaly in reversed([*enumerate(anomalies, 1)]):
        numbers |= dict.fromkeys(anomaly.operations, number)
    return {
        **columns(excerpt.operations),
        "overview": excerpt.overview,
        "outcomes": OUTCOME_NAMES,
        "end": microseconds(max([data.model.end_ns, *(play.end for play in verdict.scenarios)])),  # polls may go on
        "timed": data.timed,
        "faults": fault_rows(context.faults, context.colours, data.model.end_ns),
        "anomalies": [[index, number] for index, number in numbers.items()],
        "stale": sorted(stale_reads(verdict, data.model) & {op.invoked for op in excerpt.operations}),
        "kinds": [plain(anomaly.kind or "anomaly", 60) for anomaly in anomalies],
        "titles": [anomaly_title(anomaly) for anomaly in anomalies],
        "nodes": data.node_names,
        "tracks": timeline_tracks.role_tracks(data),
        "versions": timeline_tracks.versions(data.model.nemesis, data.model.end_ns),
        "offsets": timeline_tracks.offsets(data.model),
        "backlog": timeline_tracks.backlog(data),
        "phases": timeline_tracks.phases(verdict.phases or data.model.info.phases),
        "curve": probability_track(data.curve),
    }


def _message_diagram(data: RunData, views: Sequence[AnomalyView]) -> MessageDiagram | None:
    """Reads the messages around the first anomaly that has a time."""
    if data.messages is None:
        return None
    focus = next(filter(None, (_interval_of(data, view) for view in views)), None)
    try:
        return read_messages(data.messages, data.node_names, focus)
    except OSError:
        return None  # the file was removed in the meantime


def _interval_of(data: RunData, view: AnomalyView) -> tuple[int, int] | None:
    if view.operations:
        return window(view.operations)
    time_ns = stated_time(data.result.anomalies[view.position])
    return None if time_ns is None else (time_ns, time_ns)


def _message_data(diagram: MessageDiagram, context: DiagramContext, views: Sequence[AnomalyView]) -> dict[str, Any]:
    """Returns the data for the message diagram, with the anomalies' operations that fall into its interval."""
    interval, operations = diagram.interval, []
    for view in views[:MAX_DRAWN]:
        for position, operation in enumerate(view.operations[:MAX_OPERATIONS], 1):
            end_ns = response_ns(operation)
            if operation.invoke.time > interval.end_ns or (end_ns and end_ns < interval.begin_ns):
                continue
            row = {
                "from": microseconds(operation.invoke.time),
                "to": None if end_ns is None else microseconds(end_ns),
                "text": f"process {operation.process}: {formatting.label(operation)}",
                "key": "" if operation.key is None else plain(operation.key, 40),
                "index": operation.invoked,
                "number": f"{view.number}.{position}" if len(views) > 1 else f"{position}",
            }
            operations.append(row)
    return {**message_columns(diagram), "faults": fault_bars(diagram, context), "operations": operations}


def embed_json(data: Any) -> Markup:
    """Encodes JSON for a script element, escaping "<" so that no value can close it. Infinity and NaN become null."""
    return Markup(msgspec.json.encode(data).decode().replace("<", "\\u003c"))


@cache
def _assets() -> dict[str, Any]:
    """Returns the styles, the scripts, and the content security policy with the scripts' hashes."""
    scripts = [(_HERE / name).read_text("utf-8") for name in SCRIPTS]
    hashes = " ".join(f"'sha256-{_hash(script)}'" for script in scripts)
    policy = f"default-src 'none'; script-src {hashes}; style-src 'unsafe-inline'; img-src data: blob:"
    return {
        "style": Markup("".join((_HERE / name).read_text("utf-8") for name in STYLES)),
        "scripts": [Markup(script) for script in scripts],
        "policy": policy,
    }


def _hash(script: str) -> str:
    return base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()


class Link(NamedTuple):
    """The text of a link, with the unlinked punctuation before and after it."""

    before: str
    text: str
    after: str
    address: str
    """The URL fragment that shows the evidence, or an empty string."""


def links(claims: Iterable[Claim]) -> Iterator[Link]:
    """Splits the explanation of a cause into text fragments that link to their evidence."""
    for claim in claims:
        match = _PUNCTUATION.match(plain(claim.text, MAX_CHARACTERS))
        assert match is not None, "the pattern matches any text"
        before, text, after = match.groups()
        yield Link(before, text, after, address(claim))
