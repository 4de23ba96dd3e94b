"""Selects the lines of the servers' logs that bear on an anomaly.

A server under faults logs errors all the time, so a line that merely coincides with an anomaly is never given as its
cause. It is only quoted, and the rarer such lines are in the rest of the run, the sooner. Lines whose time on the run's
clock is not known to within a second are ignored.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from math import log2
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.history import Operation
from raftstorm.results.analysis.cause.disruptions import NEAR_NS
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.model.logs.lines import WARNING, find_timestamp
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.untrusted_values import mapping, plain

BEFORE_NS: Final = 500_000_000
"""Lines logged up to this long before the invocation are included."""
MAX_CHARACTERS: Final = 240
MAX_SUPPORTING_LINES: Final = 2
MAX_UNCERTAINTY_NS: Final = 1_000_000_000
_LEVEL: Final = re.compile(
    r"^(?:(?![-+][a-z])\W|UTC\b|\d+\]|(?:INFO?|LOG|WRN|ERR|FTL|WARN(?:ING)?|ERROR|FATAL)\b(?=[]:]))*"
)
_VARIABLE: Final = re.compile(r"\w*\d\w*")
_TOPICS: Final = (
    re.compile(
        r"roll(?:ing|ed)? ?back|truncat|discard|diverg|corrupt|rewinding|_rewind|flushing old|clearing"
        r"|mismatch|conflict|restor|(?:install|receiv|appl|load)\w* .*snapshot|no such file|checksum|repair",
        re.I,
    ),
    re.compile(
        r"demot|promot|step(?:ping|ped|s)? ?down|relinquish|became|new .*leader|transition|mode enabled|switch-master"
        r"|entering \w+ state|(?:lost|acquir\w+) (?:leader|lock)",
        re.I,
    ),
    re.compile(r"leader|primary|master|elect|quorum|majority|recover|snapshot", re.I),
)
"""Words about replaced data, changes of role, and replication in general, from most to least telling."""
_NETWORK_ERROR: Final = re.compile(
    r"connection (?:refused|reset)|broken pipe|i/o timeout|deadline exceeded|no route|\bEOF\b|dial tcp|closed network",
    re.I,
)
_NOISE: Final = len(_TOPICS) + 3
"""Every fault causes network errors, in so many variants that each of them looks rare."""
_JSON_METADATA: Final = ("level", "ts", "time", "timestamp", "msg", "stacktrace", "logger", "s", "c", "ctx", "svc")
_ATTRIBUTE: Final = re.compile(r" (?=[\w.-]+=)|(?<=[.;]) ")

Periods = Mapping[str, tuple[int, int]]
"""The nodes of interest, each with a period in nanoseconds."""


class Ranked(NamedTuple):
    rank: float
    """Lower is more telling. Twice as many occurrences in the rest of the run add 1."""
    claim: Claim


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
        text = f". {node} logged at that time: {log_message(line.text)}"
        yield Claim(text=text, time=line.time, node=node, log_line=line.number)


def unusual_lines(periods: Periods, evidence: Evidence) -> list[Ranked]:
    """Returns the messages that the nodes logged in their periods, except those that are routine without faults.

    Of messages that differ only in their numbers, the last is quoted. So is a node's last message about replaced data
    before its period. Sidecars and other tiers are quoted only on data and roles."""
    if not periods:
        return []
    whole = min(begin for begin, _ in periods.values()), max(end for _, end in periods.values())
    supporting = _supporting_logs([*periods], evidence)
    watched = dict.fromkeys(supporting, whole) | {**periods}
    near: dict[tuple[str, str], LogLine] = {}
    elsewhere: dict[str, dict[tuple[str, int], int]] = defaultdict(dict)
    replaced: dict[str, LogLine] = {}
    for log in evidence.logs:
        begin, end = watched.get(log, whole)
        for line in _timed_lines(log, evidence):
            template = _template(line.text)
            if not begin <= line.time <= end:
                elsewhere[template][log, line.time // NEAR_NS] = line.time  # a burst counts once
                if log in periods and 0 <= line.time < begin and _topic(line.text) == 0:
                    replaced[log] = line
            elif log in watched and (line.time >= 0 or end < NEAR_NS):
                near[log, template] = line
    for log, line in replaced.items():  # a node may seem right for long after its data went wrong
        near.setdefault((log, _template(line.text)), line)
    found, from_supporting = [], []
    for (log, template), line in near.items():
        topic = _topic(line.text)
        if not template or (topic and _is_routine(elsewhere[template].values(), evidence)):
            continue
        claim = Claim(text=log_message(line.text), time=line.time, node=log, log_line=line.number)
        frequency = log2(1 + len(elsewhere[template]))
        # Replaced data may explain a wrong result, even in a run that replaces it all the time.
        ranked = Ranked(topic + frequency if topic else frequency / 4, claim)
        if log in periods:
            found.append(ranked)
        elif topic < len(_TOPICS):
            from_supporting.append(ranked)
    return found + sorted(from_supporting, key=lambda each: each.rank)[:MAX_SUPPORTING_LINES]


def _is_routine(times: Iterable[int], evidence: Evidence) -> bool:
    """Returns True if a message also occurs under load while no fault is or just was active."""
    during_load = (time for time in times if NEAR_NS <= time <= evidence.end_ns)
    return any(not evidence.during(time - 2 * NEAR_NS, time) for time in during_load)


def _supporting_logs(nodes: Sequence[str], evidence: Evidence) -> list[str]:
    """Returns the further logs of the nodes, and the logs of everything that is not one of their peers."""
    tiers = {evidence.roles.get(node) for node in nodes}
    peers = {node for node in evidence.nodes if evidence.roles.get(node) in tiers} - {*nodes}
    return [name for name in evidence.logs if nodes and name not in nodes and name.partition("/")[0] not in peers]


def _topic(line: str) -> int:
    message = log_message(line)
    if _NETWORK_ERROR.search(message):
        return _NOISE
    other = len(_TOPICS) + (WARNING.search(line) is None)
    return next((rank for rank, words in enumerate(_TOPICS) if words.search(message)), other)


def _template(line: str) -> str:
    return _VARIABLE.sub("#", log_message(line))


def _timed_lines(log: str, evidence: Evidence) -> Iterator[LogLine]:
    """Yields the lines of a log whose timestamps can be aligned with the history."""
    for line in evidence.log_lines(log):
        if line.time is not None and line.timestamp and line.latest - line.earliest <= MAX_UNCERTAINTY_NS:
            yield LogLine(line.time, line.number, line.text, log)


def log_message(line: str) -> str:
    """Returns a line's message without its timestamp and level. A long one loses its last attributes or sentences."""
    message = _structured_message(line) if line.startswith("{") else ""
    if not message:
        timestamp = find_timestamp(line)
        rest = line[timestamp.end if timestamp else 0 :]
        if (level := WARNING.search(rest, 0, 30)) is not None:
            rest = rest[level.end() :]
        message = _LEVEL.sub("", rest).strip()
    if len(message) > MAX_CHARACTERS:
        breaks = [found.start() for found in _ATTRIBUTE.finditer(message, 0, MAX_CHARACTERS)]
        message = message[: breaks[-1]] if breaks else message
    return plain(message, 10 * MAX_CHARACTERS)


def _structured_message(line: str) -> str:
    try:
        record = msgspec.json.decode(line, type=dict[str, object])
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return ""
    fields = mapping(record.get("attr")) or {name: each for name, each in record.items() if name not in _JSON_METADATA}
    names = sorted(fields, key=lambda name: name not in ("error", "caller"))
    attributes = [f"{name}={fields[name]}" for name in names if isinstance(fields[name], str | int)]
    return " ".join([str(record["msg"]), *attributes]) if "msg" in record else ""
