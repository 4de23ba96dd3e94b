"""Selects the lines of the servers' logs that bear on an anomaly.

A server under faults logs errors all the time, so a line that merely coincides with an anomaly is never given as its
cause. It is only quoted, and only if the cluster logs nothing like it while no fault is active. Lines whose time
on the run's clock is not known to within a second are ignored.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.history import Operation
from raftstorm.results.analysis.cause.disruptions import NEAR_NS
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.model.logs.lines import WARNING, find_timestamp
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.untrusted_values import mapping, plain, shorten

BEFORE_NS: Final = 500_000_000
"""Lines logged up to this long before the invocation are included."""
MAX_CHARACTERS: Final = 120
MAX_LINES: Final = 6
MAX_SUPPORTING_LINES: Final = 2
MAX_UNCERTAINTY_NS: Final = 1_000_000_000
_LEVEL: Final = re.compile(
    r"^(?:(?![-+][a-z])\W|UTC\b|\d+\]|(?:INFO?|LOG|WRN|ERR|FTL|WARN(?:ING)?|ERROR|FATAL)\b(?=[]:]))*"
)
_VARIABLE: Final = re.compile(r"\w*\d\w*")
_TOPICS: Final = (
    re.compile(r"roll(?:ing|ed)? ?back|truncat|discard|diverg|corrupt|rewinding|_rewind|flushing old", re.I),
    re.compile(
        r"demot|promot|step(?:ping|ped|s)? ?down|relinquish|became|new .*leader|transition|mode enabled|switch-master",
        re.I,
    ),
    re.compile(r"leader|primary|master|elect|quorum|majority|recover|restor", re.I),
)
"""Words about discarded data, changes of role, and replication in general, from most to least telling."""


class LogLine(NamedTuple):
    time: int
    """Nanoseconds since the run began."""
    number: int
    text: str
    log: str


def logged(operation: Operation, evidence: Evidence) -> Iterator[Claim]:
    """Yields the last warning or error that the serving node logged about the key before the operation completed."""
    node, key, (begin, end) = operation.node, operation.key, operation.span_ns
    if node is None or not key or key not in evidence.logs.get(node, ""):
        return
    mention = re.compile(rf"(?<![^\W_]){re.escape(key)}(?![^\W_])")
    lines = (line for line in _timed_lines(node, evidence) if begin - BEFORE_NS <= line.time <= end)
    for line in [line for line in lines if mention.search(line.text) and WARNING.search(line.text)][-1:]:
        text = f". {node} logged at that time: {_message(line.text)}"
        yield Claim(text=text, time=line.time, node=node, log_line=line.number)


def unusual_lines(nodes: Sequence[str], periods: Sequence[tuple[int, int]], evidence: Evidence) -> tuple[Claim, ...]:
    """Returns the most telling lines that the nodes logged in or just after the periods, best first.

    The nodes take turns, and a message that differs from an earlier one only in its numbers is omitted. The sidecars
    and other tiers share one turn, and are quoted only on data and roles."""
    supporting = _supporting_logs(nodes, evidence)
    logs = {name: [*_timed_lines(name, evidence)] for name in (*nodes, *supporting)}

    def is_near(time: int) -> bool:
        return any(begin - BEFORE_NS <= time <= end + NEAR_NS for begin, end in periods)

    first = evidence.operations[0].invoke.time if evidence.operations else 0
    usual = {
        _template(line.text)
        for lines in logs.values()
        for line in lines
        if first + NEAR_NS < line.time <= evidence.end_ns and not is_near(line.time)
        if not evidence.during(line.time - 2 * NEAR_NS, line.time)
    }

    def best(names: Sequence[str]) -> list[tuple[int, LogLine]]:
        near = sorted((line for name in names for line in logs[name] if is_near(line.time)), reverse=True)
        distinct = {_template(line.text): line for line in near}
        return sorted((_rank(line.text), line) for template, line in distinct.items() if template not in usual)

    groups = [best([node]) for node in nodes]
    groups.append([each for each in best(supporting) if each[0] < len(_TOPICS)][:MAX_SUPPORTING_LINES])
    turns = [(turn, rank, line) for group in groups for turn, (rank, line) in enumerate(group)]
    return tuple(
        Claim(text=_message(line.text), time=line.time, node=line.log, log_line=line.number)
        for *_, line in sorted(turns, key=lambda each: each[:2])[:MAX_LINES]
    )


def _supporting_logs(nodes: Sequence[str], evidence: Evidence) -> list[str]:
    """Returns the further logs of the nodes, and the logs of everything that is not one of their peers."""
    tiers = {evidence.roles.get(node) for node in nodes}
    peers = {node for node in evidence.nodes if evidence.roles.get(node) in tiers} - {*nodes}
    return [name for name in evidence.logs if nodes and name not in nodes and name.partition("/")[0] not in peers]


def _rank(line: str) -> int:
    message = _message(line)
    other = len(_TOPICS) + (WARNING.search(line) is None)
    return next((rank for rank, words in enumerate(_TOPICS) if words.search(message)), other)


def _template(line: str) -> str:
    return _VARIABLE.sub("#", _message(line))


def _timed_lines(log: str, evidence: Evidence) -> Iterator[LogLine]:
    """Yields the lines of a log whose timestamps can be aligned with the history."""
    for line in evidence.log_lines(log):
        if line.time is not None and line.timestamp and line.latest - line.earliest <= MAX_UNCERTAINTY_NS:
            yield LogLine(line.time, line.number, line.text, log)


def _message(line: str) -> str:
    """Returns a line's message without its timestamp and level."""
    try:
        record = msgspec.json.decode(line, type=dict[str, object])
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        record = {}
    attributes = [f"{name}={value}" for name, value in mapping(record.get("attr")).items() if isinstance(value, str)]
    parsed = " ".join([str(record["msg"]), *attributes]) if "msg" in record else ""
    timestamp = find_timestamp(line)
    rest = line[timestamp.end if timestamp else 0 :]
    if (level := WARNING.search(rest, 0, 30)) is not None:
        rest = rest[level.end() :]
    return shorten(plain(parsed or _LEVEL.sub("", rest).strip(), 1000), MAX_CHARACTERS)
