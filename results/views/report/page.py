"""Renders report.html from the templates.

The content security policy allows only scripts with a known hash and forbids all network access. A value that evaded
escaping could therefore neither run nor leak data.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
from jinja2 import ChainableUndefined, Environment, FileSystemLoader
from markupsafe import Markup

from raftstorm.checkers.events import LOAD, NOTE, EventType
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import History
from raftstorm.checkers.raft_invariants import invariant_title
from raftstorm.results.analysis.cause.verdict_json import address
from raftstorm.results.analysis.read_consistency import modes, stale_reads
from raftstorm.results.model.fault_intervals import Fault, kind_colours, note_text
from raftstorm.results.model.run_data import RunData, from_history, load_run
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.recorded_cluster import recorded_backend, system_name
from raftstorm.results.storage.replay_command import documented_options
from raftstorm.results.storage.store import write_atomically
from raftstorm.results.storage.stored_verdict import (
    Availability,
    decode_verdict,
)
from raftstorm.results.storage.untrusted_values import (
    inline,
    is_flat,
    mapping,
    mappings,
    microseconds,
    option,
    plain,
    pretty,
    show,
)
from raftstorm.results.views import availability_text, formatting
from raftstorm.results.views.event_lanes import event_lanes
from raftstorm.results.views.headline import anomaly_title, headline
from raftstorm.results.views.isolation_text import isolation_lines
from raftstorm.results.views.report import timeline_tracks
from raftstorm.results.views.report.anomalies import (
    MAX_DRAWN,
    AnomalyView,
    causes_of,
    describe_anomalies,
    group_by_cause,
)
from raftstorm.results.views.report.anomaly_diagram import MAX_OPERATIONS, DiagramContext, response_ns, window
from raftstorm.results.views.report.history_columns import OUTCOME_NAMES, columns, fault_rows
from raftstorm.results.views.report.log_panel import log_panel
from raftstorm.results.views.report.messages import MessageDiagram, fault_bars, message_columns, read_messages
from raftstorm.results.views.report.timeline_tracks import probability_track
from raftstorm.results.views.report.violation_diagram import draw_violation
from raftstorm.results.views.template_cache import TemplateCache

_HERE: Final = Path(__file__).parent
STYLES: Final = ("shared/style.css", "style.css", "cause.css", "logs.css")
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
    "explorer.js",
    "messages.js",
    "messages_controls.js",
    "page.js",
)

MAX_CHARACTERS: Final = 1200
_PUNCTUATION: Final = re.compile(r"^([\s,;:.]*)(.*?)([\s,;:]*)$", re.DOTALL)


def render(run_folder: Path) -> Path:
    """Writes report.html into the run directory and returns its path. Raises StoreError if it cannot be written."""
    path = Path(run_folder)
    html = page(load_run(path))
    report = path / "report.html"
    write_atomically(report, html.encode("utf-8", "replace"))
    return report


def render_history(path: Path, verdict: Mapping[str, Any], history: History) -> Path:
    """Writes the report of a standalone history. Raises StoreError if it cannot be written."""
    write_atomically(path, page(from_history(verdict, history)).encode("utf-8", "replace"))
    return path


def page(data: RunData) -> str:
    return _environment().get_template("page.html.j2").render(**_context(data))


@cache
def _environment() -> Environment:
    environment = Environment(
        loader=FileSystemLoader(_HERE),
        bytecode_cache=TemplateCache(),
        autoescape=True,
        undefined=ChainableUndefined,  # tolerates fields that another version did not write
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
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
        "response_time": response_ns,
        "outcome_text": formatting.outcome_text,
        "links": links,
        "event_lanes": event_lanes,
        "plural": plural,
    }
    return environment


def _context(data: RunData) -> dict[str, Any]:
    nemesis, faults = data.model.nemesis, data.model.faults
    colours = kind_colours(faults)
    context = DiagramContext(faults, colours, data.model.leader_periods, data.model.end_ns)
    verdict = decode_verdict(data.verdict)
    word, sentence = formatting.describe_verdict(data.verdict)
    causes = causes_of(data)
    views = _with_messages(data, context, describe_anomalies(data, context, causes))
    groups = group_by_cause(views, causes)
    messages = _message_diagram(data, views, data.node_names)
    logs = None if data.standalone else log_panel(data, views, causes)
    return {
        **_assets(),
        "name": data.name,
        "standalone": data.standalone,
        "timed": data.timed,
        "line_of": data.line_of,
        "run": data.model.run,
        "system": system_name(data.model.run),
        "verdict": verdict,
        "word": word,
        "sentence": sentence,
        "results": formatting.worst_first(verdict.checkers),
        "symbols": formatting.SYMBOLS,
        "replay": data.replay_command,
        "facts": _facts(data, faults),
        "missing": data.missing,
        "causes": causes,
        "anomalies": views,
        "groups": groups,
        "headline": headline(verdict, groups[0].clearest.number - 1, causes) if groups else None,
        "messages": messages,
        "messages_json": None if messages is None else embed_json(_messages(messages, context, views)),
        "unlisted": len(verdict.anomalies) - len(views),
        "modes": modes(verdict),
        "isolation": isolation_lines(verdict),
        "faults": faults,
        "notes": [
            (event.time, note_text(event)) for event in nemesis if event.f in (LOAD, NOTE) and event.fault is None
        ],
        "healings": [
            event
            for event in nemesis
            if event.fault is None and event.type is not EventType.INVOKE and event.f not in (LOAD, NOTE)
        ],
        "colours": colours,
        "fault_table": verdict.faults,
        "latencies": verdict.latencies,
        **_availability(verdict.availability, faults, list(colours), data.model.end_ns),
        "end_ns": data.model.end_ns,
        "logs": logs,
        "logs_json": embed_json(logs),
        "options": documented_options(mapping(data.model.run.get("options"))),
        "nodes": data.nodes,
        "node_names": data.node_names,
        "simulated": recorded_backend(data.model.run).simulated,
        "history_json": embed_json(_history(data, context)),
    }


def _with_messages(data: RunData, context: DiagramContext, views: Sequence[AnomalyView]) -> Sequence[AnomalyView]:
    """Adds message diagrams to the violations that the simulator detected, which have no operations to draw."""
    if data.messages is None:
        return views
    nodes, listed = data.node_names, decode_verdict(data.verdict).anomalies
    with suppress(OSError):  # the file was removed in the meantime
        return [
            replace(
                item, drawing=draw_violation(data.messages, nodes, listed[item.number - 1], context) or item.drawing
            )
            if item.checker == "simulation" and not item.operations
            else item
            for item in views
        ]
    return views


def _availability(
    details: Availability, faults: Sequence[Fault], fault_kinds: Sequence[str], end_ns: int
) -> dict[str, Any]:
    bucket_s = max(details.width_s, 1)
    return {
        "bucket_s": bucket_s,
        "strips": availability_text.strips(details),
        "fault_spans": availability_text.spans(faults, fault_kinds, end_ns, bucket_s),
        "normal_rate": details.normal_per_s,
        "recovered": availability_text.by_fault(details),
        "failover": availability_text.failover_text(details),
        "failovers": availability_text.failover_rows(details),
        "recovery": availability_text.recovery_text(details),
        "recovery_kinds": availability_text.by_kind(details),
        "recovery_titles": [title for _, title in availability_text.RECOVERY],
    }


def _facts(data: RunData, faults: Sequence[Fault]) -> list[tuple[str, str]]:
    """Returns the key figures of the run, counted from the history."""
    outcomes = [operation.outcome for operation in data.model.operations]
    counts = {outcome: outcomes.count(outcome) for outcome in (EventType.OK, EventType.FAIL, EventType.INFO)}
    # The verdict does not count a fault that met no traffic, and the banner shows its figure.
    counted = data.verdict is not None and data.verdict.faults is not None
    effective = data.verdict.effective_faults if data.verdict and counted else sum(each.effective for each in faults)
    run_facts = [
        (f"{effective:,} of {len(faults):,}", "faults took effect"),
        (f"{len(mappings(data.model.run.get('nodes'))) or '–'}", "nodes"),
    ]
    return [
        (f"{len(outcomes):,}", "operations"),
        (f"{counts[EventType.OK]:,}", "ok"),
        (f"{counts[EventType.FAIL]:,}", "failed"),
        (f"{counts[EventType.INFO]:,}", "indeterminate"),
        *(run_facts if not data.standalone or faults else []),
        *([(f"{data.model.end_ns / 1e9:.1f} s", "of history")] if data.timed else []),
    ]


def _history(data: RunData, context: DiagramContext) -> dict[str, Any]:
    """Returns the data for the interactive timeline."""
    found = decode_verdict(data.verdict).anomalies
    anomaly_numbers = {
        index: number for number, anomaly in reversed([*enumerate(found, 1)]) for index in anomaly.operations
    }
    return {
        **columns(data.model.operations),
        "outcomes": OUTCOME_NAMES,
        "end": microseconds(data.model.end_ns),
        "timed": data.timed,
        "faults": fault_rows(context.faults, context.colours, data.model.end_ns),
        "anomalies": [[index, number] for index, number in anomaly_numbers.items()],
        "stale": sorted(stale_reads(decode_verdict(data.verdict), data.model)),
        "kinds": [plain(anomaly.kind or "anomaly", 60) for anomaly in found],
        "titles": [anomaly_title(anomaly) for anomaly in found],
        "nodes": data.node_names,
        "tracks": timeline_tracks.role_tracks(data),
        "versions": timeline_tracks.versions(data.model.nemesis, data.model.end_ns),
        "offsets": timeline_tracks.offsets(data.model),
        "backlog": timeline_tracks.backlog(data),
        "phases": timeline_tracks.phases(decode_verdict(data.verdict).phases or data.model.phases),
        "curve": probability_track(data.curve),
    }


def _message_diagram(data: RunData, views: Sequence[AnomalyView], names: Sequence[str]) -> MessageDiagram | None:
    """Reads the messages around the first anomaly that has operations."""
    if data.messages is None:
        return None
    focus = next((window(item.operations) for item in views if item.operations), None)
    try:
        return read_messages(data.messages, names, focus)
    except OSError:
        return None  # the file was removed in the meantime


def _messages(diagram: MessageDiagram, context: DiagramContext, views: Sequence[AnomalyView]) -> dict[str, Any]:
    interval = diagram.interval
    operations = [
        {
            "from": microseconds(operation.invoke.time),
            "to": None if (end := response_ns(operation)) is None else microseconds(end),
            "text": f"process {operation.process}: {formatting.label(operation)}",
            "key": "" if operation.key is None else plain(operation.key, 40),
            "index": operation.invoked,
            "number": f"{item.number}.{position}" if len(views) > 1 else f"{position}",
        }
        for item in views[:MAX_DRAWN]
        for position, operation in enumerate(item.operations[:MAX_OPERATIONS], 1)
        if operation.invoke.time <= interval.end_ns and (response_ns(operation) or interval.end_ns) >= interval.begin_ns
    ]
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


# Splits the explanation of a cause into text fragments that link to their evidence.


class Link(NamedTuple):
    """The text of a link, with the unlinked punctuation before and after it."""

    before: str
    text: str
    after: str
    address: str
    """The URL fragment that shows the evidence, or an empty string."""


def links(claims: Iterable[Claim]) -> Iterator[Link]:
    for claim in claims:
        match = _PUNCTUATION.match(plain(claim.text, MAX_CHARACTERS))
        assert match is not None, "the pattern matches any text"
        before, text, after = match.groups()
        yield Link(before, text, after, address(claim))
