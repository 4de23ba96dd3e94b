"""Selects the lines of the servers' logs that bear on an anomaly.

A server under faults logs errors all the time, so a line that merely coincides with an anomaly is not quoted. It must
name the key, or report a change in the role or the data of a suspect. Lines whose time on the run's clock is not known
to within a second are ignored.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.cluster.node_timelines import Leadership
from raftstorm.results.analysis.cause.disruptions import NEAR_NS, POLL_NS
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.model.logs.lines import WARNING, find_timestamp
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.untrusted_values import mapping, plain

BEFORE_NS: Final = 500_000_000
"""Lines logged up to this long before the invocation are included."""
MAX_CHARACTERS: Final = 120
MAX_UNCERTAINTY_NS: Final = 1_000_000_000
MIN_REPEATS: Final = 3
_LEVEL: Final = re.compile(
    r"^(?:/[\w-]+]|<\d+\.\d+\.\d+>|\d+\|\w+\|[A-Z]+\||(?![-+][a-z])\W|UTC\b|\d+\]|INFO\b"
    r"|(?i:INFO?|LOG|NOTICE|DEBUG|WRN|ERR|FTL|WARN(?:ING)?|ERROR|FATAL)\b(?=[]:]))*"
)
"""Matches what precedes a message once its timestamp is removed: a level, a process id and punctuation."""
REPLACED_DATA: Final = re.compile(
    r"roll(?:ing|ed)? ?back(?!:| manager| segment)|(?<!to )truncat|diverg|rewinding|_rewind|flushing old|repair"
    r"|(?:install|restor|appl|load)(?:ed|ied) .*snapshot",
    re.I,
)
ROLE_CHANGE: Final = re.compile(
    r"demot|promot|step(?:ping|ped|s)? ?down|relinquish|became (?:leader|follower)|mode enabled|switch-master"
    r"|(?:lost|acquir\w+) (?:leader|lock)",
    re.I,
)
_ELECTED: Final = re.compile(
    r"(?:became|becoming|entering|transition\w* to|promoted\b.* to|->) (?:the )?(?:leader|primary|master)"
    r"|master mode enabled|election won|won (?:the )?election|self is new .*leader|\bLEADING\b",
    re.I,
)
_ERROR: Final = re.compile(r"\b(?:err|error|fatal|ftl)\b", re.I)
_VARIABLE: Final = re.compile(r"\w*\d\w*")
NETWORK_ERROR: Final = re.compile(
    r"connection (?:refused|reset)|broken pipe|i/o timeout|deadline exceeded|no route|\bEOF\b|dial tcp|closed network",
    re.I,
)
_DENIAL_BEFORE: Final = re.compile(
    r"(?:\b(?:no|not|never|cannot|without|nothing to|skip\w*|(?:fail|refus|unable)\w* to)|n't) (?:\w+ ){0,2}\w*$", re.I
)
_DENIAL_AFTER: Final = re.compile(
    r"\w*(?: \w+){0,2}:? (?:not (?:needed|required|necessary)|unnecessary|skipped|failed|aborted|disabled)\b", re.I
)
_JSON_METADATA: Final = re.compile("level|ts|time|timestamp|msg|stacktrace|caller|logger|s|c|ctx|svc")
_ATTRIBUTE: Final = re.compile(r" (?=[\w.-]+=)|(?<=[.;]) ")


class LogLine(NamedTuple):
    time: int
    """Nanoseconds since the run began."""
    number: int
    text: str
    log: str

    def claim(self) -> Claim:
        return Claim(text=log_message(self.text), time=self.time, node=self.log, log_line=self.number)


def mention_of(name: str) -> re.Pattern[str]:
    """Returns a pattern for a name with no letter or digit next to it."""
    return re.compile(rf"(?<![^\W_]){re.escape(name)}(?![^\W_])")


def warning_about(event: Claim, evidence: Evidence) -> Claim | None:
    """Returns a warning or an error that names the key of an operation, and precedes its response.

    If the key has a replication group of its own, whose failure would last, the first error on any node counts.
    Otherwise it is the last warning that the serving node logged during the operation."""
    if not event.key:
        return None
    begin, end = event.span_ns
    mention = mention_of(event.key)
    logs = [log for log, text in evidence.logs.items() if event.key in text]
    lines = [line for log in logs for line in _timed_lines(log, evidence) if line.time <= end]
    warnings = sorted(line for line in lines if mention.search(line.text) and WARNING.search(line.text))
    if mention.search(evidence.group_name):
        warnings = [line for line in warnings if not NETWORK_ERROR.search(line.text)]
        if errors := [line for line in warnings if _ERROR.search(line.text)]:
            return errors[0].claim()
    else:
        warnings = [line for line in warnings if line.log == event.node and line.time >= begin - BEFORE_NS]
    return warnings[-1].claim() if warnings else None


def lines_between(log: str, topic: re.Pattern[str], begin: int, end: int, evidence: Evidence) -> list[LogLine]:
    """Returns the lines on a topic in a period, without network errors, which every fault causes."""
    lines = (line for line in _timed_lines(log, evidence) if begin <= line.time <= end)
    return [line for line in lines if topic.search(line.text) and not NETWORK_ERROR.search(line.text)]


def lasting_error(node: str, begin: int, end: int, evidence: Evidence) -> Claim | None:
    """Returns an error that a node kept logging in a period, unless it had done so before or another log has it too."""

    def template(line: LogLine) -> str:
        return _VARIABLE.sub("", log_message(line.text))

    earliest = -end  # lines from the servers' start-up have negative times
    errors = [line for log in evidence.logs for line in lines_between(log, _ERROR, earliest, end, evidence)]
    own = [line for line in errors if line.log == node and line.time >= begin]
    familiar = {template(line) for line in errors if line.log != node or line.time < begin}
    repeats = Counter(map(template, own))
    in_second_half = (line for line in reversed(own) if line.time >= (begin + end) // 2)
    for line in in_second_half:
        if template(line) not in familiar and repeats[template(line)] >= MIN_REPEATS:
            return line.claim()
    return None


def last_line(logs: Sequence[str], topic: re.Pattern[str], begin: int, end: int, evidence: Evidence) -> Claim | None:
    """Returns the last message on a topic in a period, unless it is from the start-up or about another group."""
    start_up_ns = min(NEAR_NS, evidence.faults[0].from_ns) if evidence.faults else NEAR_NS
    lines = [line for log in logs for line in lines_between(log, topic, max(begin, start_up_ns), end, evidence)]
    for line in sorted(lines, reverse=True):
        # A node of several groups must say which one it means.
        is_shared = sum(line.log in group.timelines for group in evidence.groups.values()) > 1
        is_own = not is_shared or (evidence.group_name and mention_of(evidence.group_name).search(line.text))
        if is_own and affirms(log_message(line.text), topic):
            return line.claim()
    return None


def affirms(message: str, topic: re.Pattern[str]) -> bool:
    """Returns True if a message says that something happened, unlike "no repair needed" or "was it truncated?"."""

    def is_denied(found: re.Match[str]) -> bool:
        return bool(_DENIAL_BEFORE.search(message, 0, found.start()) or _DENIAL_AFTER.match(message, found.end()))

    return not message.endswith("?") and not all(map(is_denied, topic.finditer(message)))


def logs_of(node: str, evidence: Evidence) -> list[str]:
    """Returns the logs of a node and its sidecars, and those of everything that is not one of its peers."""
    peers = {each for each in evidence.nodes if evidence.roles.get(each) == evidence.roles.get(node)} - {node}
    return [name for name in evidence.logs if name.partition("/")[0] not in peers]


def election_of(leadership: Leadership, evidence: Evidence) -> Claim:
    """Returns when a leadership began. Polls lag, so the time comes from the node's log if that has it."""
    node, polled = leadership.node, leadership.begin
    before = evidence.timelines[node].at(polled - 1)
    logged = _logged_election(node, (before.time if before else 0) - POLL_NS, polled, evidence)
    return logged or Claim(text="was first seen as leader", fact="leader", node=node, time=polled)


def _logged_election(node: str, begin: int, end: int, evidence: Evidence) -> Claim | None:
    line = last_line([node], _ELECTED, begin, end, evidence)
    return None if line is None else msgspec.structs.replace(line, text="became leader", fact="leader")


def recent_election(time: int, evidence: Evidence) -> Claim | None:
    """Returns the last election shortly before a time. Without terms, only a log shows a re-election."""
    for each in reversed(evidence.leaderships):
        if each.begin <= time + 2 * NEAR_NS and each.end >= time - NEAR_NS:
            if logged := _logged_election(each.node, time - NEAR_NS, time, evidence):
                return logged
            if each in evidence.group.elections and time - NEAR_NS <= each.begin <= time:
                return election_of(each, evidence)
    return None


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
    return plain(message, MAX_CHARACTERS)


def _structured_message(line: str) -> str:
    try:
        record = msgspec.json.decode(line, type=dict[str, object])
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return ""
    top_level = {name: value for name, value in record.items() if not _JSON_METADATA.fullmatch(name)}
    fields = mapping(record.get("attr")) or top_level
    names = sorted(fields, key=lambda name: name != "error")  # the error comes first
    attributes = [f"{name}={fields[name]}" for name in names if isinstance(fields[name], str | int)]
    return " ".join([str(record["msg"]), *attributes]) if "msg" in record else ""
