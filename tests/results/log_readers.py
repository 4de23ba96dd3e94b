"""Every reader of logs and error texts, and pieces of text whose repetition could make their patterns backtrack.

A reader takes lines and a directory, and returns what it would show. benchmarks/log_readers.py measures them.
"""

from dataclasses import replace

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.history import History
from raftstorm.checkers.servers.node_logs import NodeLogs
from raftstorm.checkers.servers.server_exits import ServerExit, check_exits
from raftstorm.checkers.servers.stack_traces import bounded, crash_output, short_error
from raftstorm.harness.on_nodes.log_watcher import MAX_LINE_CHARS, compile_pattern
from raftstorm.harness.run.real.log_collection import _line_times
from raftstorm.harness.search.real.log_events import log_event
from raftstorm.harness.systems.custom.session import error_text
from raftstorm.results.analysis.cause.log_messages import lasting_error, log_message
from raftstorm.results.analysis.cause.stalled_work import logged_reason
from raftstorm.results.analysis.cause.verdict_json import find_causes
from raftstorm.results.model.run_data import Log, RunData
from raftstorm.results.nightly.bug_report import escape, fenced
from raftstorm.results.storage.masking import mask_settings
from raftstorm.results.storage.run_info import decode_run
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.report.log_panel import log_panel
from tests.results.cause.story import done, story

BASE_NS = 1_700_000_000 * 10**9
STAMP = "2023-11-14 22:13:21.900 ERROR "
PIECES = (
    *("x", "1", " ", "a.", "a/", "a(", ")", "`", '"', "a: ", "r1 ", "panic ", "panic: ", "assertion '", "cannot "),
    *("installed ", "promoted ", "runtime error: ", '{"msg":"', 'Io { source: E("', "#1 0x1 in f", "\tat a(", "://a:"),
    *("pass=", "thread '", "panicked at ", "acquir"),
)


def _evidence(lines):
    evidence = story([done(1000, 1100, "write", 5, index=2), done(1900, 2000, "read", 4, index=1)])
    return replace(
        evidence, info=decode_run({**evidence.info.content, "wall_base_ns": BASE_NS}), logs={"n1": "\n".join(lines)}
    )


def _causes(lines, _):
    evidence = _evidence(lines)
    anomaly = {"kind": "stale-read", "operations": [op.invoked for op in evidence.operations]}
    [cause] = find_causes(decode_verdict({"verdict": "invalid", "anomalies": [anomaly]}), evidence)
    assert "analysis failed" not in cause.text
    others = [lasting_error(["n1"], 0, 3 * 10**9, evidence), *logged_reason(0, 3 * 10**9, "n1", evidence)]
    return [claim.text for claim in (*cause.claims, *cause.account, *cause.excerpt, *others) if claim]


def _exits(lines, _):
    exited = ServerExit(node="n1", code=1, started=0, earliest=1, time=1, log=[line[:300] for line in lines[-5:]])
    [anomaly] = check_exits([exited], [], {"n1": "\n".join(lines)}).anomalies
    return [anomaly.text, anomaly.details["site"], str(crash_output(lines))]


def _node_logs(lines, _):
    result = NodeLogs().check(Recording(History([]), logs={"n1": "\n".join(lines)}), Budget())
    return [anomaly.text for anomaly in result.anomalies]


def _panel(lines, directory):
    size = (path := directory / "node.log").write_text("\n".join(lines))
    return log_panel(RunData("run", _evidence([]), None, [Log("n1", "n1", path, path.name, size)]), [], [])["text"]


def _arrivals(lines, _):
    return [*map(str, _line_times("".join(f"2023-11-14T22:13:22.1Z {line}\n" for line in lines).encode(), BASE_NS))]


def _each(function):
    return lambda lines, _: [str(function(line)) for line in lines]


READERS = {
    "causes": _causes,
    "exits": _exits,
    "node-logs": _node_logs,
    "log panel": _panel,
    "arrivals": _arrivals,
    "templates": _each(log_event),
    "triggers": _each(lambda line: compile_pattern("x.*x.*x.*never").search(line, 0, MAX_LINE_CHARS)),
    "messages": _each(log_message),
    "errors": _each(lambda line: bounded(short_error(line)) + error_text(OSError(line))),
    "masking": _each(lambda line: len(mask_settings(line))),
    "markdown": _each(lambda line: len(escape(line) + fenced(line, "text"))),
}
