"""The page: everything filled into the template.

Only scripts with a known hash run (content security policy), and nothing is fetched: even if a value evaded the
escaping, it could neither run nor call home.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, Final

import msgspec
from jinja2 import ChainableUndefined, Environment, FileSystemLoader
from markupsafe import Markup

from raftstorm.checkers.events import LOAD, NEMESIS, NOTE, EventType
from raftstorm.checkers.history import History
from raftstorm.results import availability
from raftstorm.results.report import formatting, leadership, timeline_tracks
from raftstorm.results.report.anomalies import (
    MOST_DRAWN,
    MOST_TOLD,
    Contradiction,
    anomalies,
    causes_of,
    grouped,
    tell,
)
from raftstorm.results.report.anomaly_diagram import MOST_OPERATIONS, Scene, answered_ns, window
from raftstorm.results.report.cause_links import parts
from raftstorm.results.report.failure_probability import likely
from raftstorm.results.report.faults import Fault, colour, kinds, pair, remark
from raftstorm.results.report.history_columns import OUTCOME_NAMES, columns, fault_rows
from raftstorm.results.report.messages import Picture, fault_bars, message_columns, picture
from raftstorm.results.report.reads import modes
from raftstorm.results.report.run_data import Material, lone, read
from raftstorm.results.report.untrusted_values import (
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
from raftstorm.results.report.violation_diagram import exchange
from raftstorm.results.store import write_atomically
from raftstorm.results.template_cache import Compiled

_HERE: Final = Path(__file__).parent
STYLES: Final = ("shared/style.css", "style.css", "cause.css")
SCRIPTS: Final = (
    "shared/basics.js",
    "shared/axis.js",
    "shared/timeline.js",
    "shared/tracks.js",
    "history.js",
    "operations.js",
    "failure_probability.js",
    "explorer.js",
    "messages.js",
    "messages_controls.js",
    "page.js",
)


def render(run_folder: Path) -> Path:
    """Writes report.html into the run folder and returns its path. The page itself says what is missing from the
    folder. Raises StoreError if the folder cannot be written."""
    path = Path(run_folder)
    html = page(read(path))
    report = path / "report.html"
    write_atomically(report, html.encode("utf-8", "replace"))
    return report


def render_history(path: Path, verdict: Mapping[str, Any], history: History) -> Path:
    """Writes the page of a single history. Raises StoreError if it cannot be written."""
    write_atomically(path, page(lone(verdict, history)).encode("utf-8", "replace"))
    return path


def page(material: Material) -> str:
    return _environment().get_template("page.html.j2").render(**_context(material))


@cache
def _environment() -> Environment:
    environment = Environment(
        loader=FileSystemLoader(_HERE),
        bytecode_cache=Compiled(),
        autoescape=True,
        undefined=ChainableUndefined,  # verdict.json of another version must not spoil the report
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
    environment.filters |= {
        "seconds": formatting.seconds_text,
        "duration": formatting.duration_text,
        "size": formatting.size_text,
        "plain": plain,
        "show": show,
        "pretty": pretty,
        "option": option,
        "inline": inline,
    }
    environment.tests |= {"flat": is_flat}
    environment.globals |= {
        "label": formatting.label,
        "answered": answered_ns,
        "outcome_words": formatting.outcome_words,
        "parts": parts,
    }
    return environment


def _context(material: Material) -> dict[str, Any]:
    nemesis = [event for event in material.events if event.process == NEMESIS]
    faults = pair(nemesis)
    samples = leadership.best(material)
    fault_kinds = kinds(faults)
    scene = Scene(faults, fault_kinds, leadership.leaders(samples), material.end_ns)
    verdict = material.verdict or {}
    word, sentence = formatting.headline(material.verdict)
    causes = causes_of(material)
    contradictions = _with_messages(material, scene, tell(material, scene, causes), samples)
    messages = _picture(material, contradictions, leadership.names(material, samples))
    return {
        **_assets(),
        "name": material.name,
        "lone": material.lone,
        "timed": material.timed,
        "line_of": material.line_of,
        "run": material.run,
        "verdict": verdict,
        "word": word,
        "sentence": sentence,
        "results": _results(verdict),
        "symbols": formatting.SYMBOLS,
        "repeat": material.replay_command,
        "facts": _facts(material, faults),
        "missing": material.missing,
        "causes": causes,
        "contradictions": contradictions,
        "groups": grouped(contradictions, causes),
        "messages": messages,
        "messages_json": None if messages is None else embedded(_messages(messages, scene, contradictions)),
        "most_drawn": MOST_DRAWN,
        "untold": max(0, len(anomalies(material.verdict)) - MOST_TOLD),
        "modes": modes(verdict),
        "faults": faults,
        "notes": [(event.time, remark(event)) for event in nemesis if event.f in (LOAD, NOTE) and event.fault is None],
        "healings": [
            event
            for event in nemesis
            if event.fault is None and event.type is not EventType.INVOKE and event.f not in (LOAD, NOTE)
        ],
        "colours": {kind: colour(kind, fault_kinds) for kind in fault_kinds},
        "fault_table": mappings(verdict.get("faults")),
        "latencies": mappings(verdict.get("latencies")),
        **_availability(verdict, faults, fault_kinds, material.end_ns),
        "end_ns": material.end_ns,
        "logs": material.logs,
        "options": mapping(material.run.get("options")),
        "nodes": mappings(material.run.get("nodes")),
        "history_json": embedded(_history(material, scene, samples)),
    }


def _with_messages(
    material: Material, scene: Scene, contradictions: Sequence[Contradiction], samples: Sequence[leadership.Sample]
) -> Sequence[Contradiction]:
    """What the simulator found has no operations: its picture are the messages around it."""
    if material.messages is None:
        return contradictions
    nodes, told = leadership.names(material, samples), anomalies(material.verdict)
    with suppress(OSError):  # it was there a moment ago: what is gone is not shown
        return [
            replace(item, drawing=exchange(material.messages, nodes, told[item.number - 1], scene) or item.drawing)
            if item.checker == "simulation" and not item.operations
            else item
            for item in contradictions
        ]
    return contradictions


def _results(verdict: Mapping[str, Any]) -> list[dict[str, Any]]:
    """The checkers' results, the worst first, each with its promise."""
    results = [
        {
            **result,
            "outcome": formatting.outcome(result),
            "promise": formatting.promise(plain(result.get("checker")), mapping(result.get("details"))),
        }
        for result in mappings(verdict.get("checkers"))
    ]
    return formatting.worst_first(results)


def _availability(
    verdict: Mapping[str, Any], faults: Sequence[Fault], fault_kinds: Sequence[str], end_ns: int
) -> dict[str, Any]:
    details = availability.availability(verdict)
    stretch_s = availability.stretch_s(details)
    return {
        "stretch_s": stretch_s,
        "strips": availability.strips(details),
        "fault_spans": availability.spans(faults, fault_kinds, end_ns, stretch_s),
        "normal_rate": details.get("normal_per_s"),
        "recovered": availability.by_fault(details),
        "recovery_kinds": availability.by_kind(details),
        "recovery_titles": [title for _, title in availability.RECOVERY],
    }


def _facts(material: Material, faults: Sequence[Fault]) -> list[tuple[str, str]]:
    """The run in numbers, counted from the history itself."""
    outcomes = [operation.outcome for operation in material.operations]
    counts = {outcome: outcomes.count(outcome) for outcome in (EventType.OK, EventType.FAIL, EventType.INFO)}
    effective = sum(fault.effective for fault in faults)
    of_the_run = [
        (f"{effective:,} of {len(faults):,}", "faults took effect"),
        (f"{len(mappings(material.run.get('nodes'))) or '–'}", "nodes"),
    ]
    return [
        (f"{len(outcomes):,}", "operations"),
        (f"{counts[EventType.OK]:,}", "ok"),
        (f"{counts[EventType.FAIL]:,}", "failed"),
        (f"{counts[EventType.INFO]:,}", "unknown"),
        *(of_the_run if not material.lone or faults else []),
        *([(f"{material.end_ns / 1e9:.1f} s", "of history")] if material.timed else []),
    ]


def _history(material: Material, scene: Scene, samples: Sequence[leadership.Sample]) -> dict[str, Any]:
    """All that the timeline draws."""
    found = anomalies(material.verdict)
    contradicting = {
        index: number
        for number, anomaly in reversed([*enumerate(found, 1)])
        for index in anomaly.get("operations") or []
        if isinstance(index, int)
    }
    nodes = leadership.names(material, samples)
    return {
        **columns(material.operations),
        "outcomes": OUTCOME_NAMES,
        "end": microseconds(material.end_ns),
        "timed": material.timed,
        "faults": fault_rows(scene.faults, scene.kinds, material.end_ns),
        "anomalies": [[index, number] for index, number in contradicting.items()],
        "kinds": [plain(anomaly.get("kind") or "anomaly", 60) for anomaly in found],
        "nodes": nodes,
        "roles": timeline_tracks.roles(samples, nodes),
        "offsets": timeline_tracks.offsets(samples),
        "phases": timeline_tracks.phases(material.verdict or {}, material.run),
        "curve": likely(material.curve),
    }


def _picture(material: Material, contradictions: Sequence[Contradiction], names: Sequence[str]) -> Picture | None:
    """The messages, around the first contradiction that has operations."""
    if material.messages is None:
        return None
    focus = next((window(item.operations) for item in contradictions if item.operations), None)
    try:
        return picture(material.messages, names, focus)
    except OSError:
        return None  # it was there a moment ago: what is gone is not shown


def _messages(made: Picture, scene: Scene, contradictions: Sequence[Contradiction]) -> dict[str, Any]:
    stretch = made.stretch
    operations = [
        {
            "from": microseconds(operation.invoke.time),
            "to": None if (end := answered_ns(operation)) is None else microseconds(end),
            "text": f"process {operation.process}: {formatting.label(operation)}",
            "key": "" if operation.key is None else plain(operation.key, 40),
            "index": operation.invoked,
            "number": f"{item.number}.{place}" if len(contradictions) > 1 else f"{place}",
        }
        for item in contradictions[:MOST_DRAWN]
        for place, operation in enumerate(item.operations[:MOST_OPERATIONS], 1)
        if operation.invoke.time <= stretch.end_ns and (answered_ns(operation) or stretch.end_ns) >= stretch.begin_ns
    ]
    return {**message_columns(made), "faults": fault_bars(made, scene), "operations": operations}


def embedded(data: Any) -> Markup:
    """JSON that no value in it can end: inside a script element only "<" could. Infinity and NaN become null."""
    return Markup(msgspec.json.encode(data).decode().replace("<", "\\u003c"))


@cache
def _assets() -> dict[str, Any]:
    """Styles, scripts, and the policy that lists the scripts' hashes."""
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
