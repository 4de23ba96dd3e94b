"""Selects the lines of the servers' logs that bear on an anomaly.

A server under faults logs errors all the time, so a line that merely coincides with an anomaly is not quoted. It must
name the key, or have a template that is rare in this run. Only to infer an election or a replacement of data does the
wording count. An event needs a line whose time on the run's clock is known to within a second.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import dropwhile, islice
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.cluster.node_timelines import Leadership
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.operation import OBSERVING
from raftstorm.checkers.servers.stack_traces import FATAL_SEVERITY, MAX_LINES, parse_crash, severity
from raftstorm.results.analysis.cause.disruptions import NEAR_NS, POLL_NS
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.model.logs.lines import ARRIVAL_NS, WARNING, Line, find_timestamp
from raftstorm.results.model.logs.templates import MAX_CHARACTERS as MAX_READ_CHARACTERS
from raftstorm.results.model.logs.templates import Template
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.untrusted_values import mapping, plain

BEFORE_NS: Final = 500_000_000
"""Lines logged up to this long before the invocation are included."""
MAX_CHARACTERS: Final = 120
MAX_UNCERTAINTY_NS: Final = 1_000_000_000
LAST_ERRORS: Final = 10
MIN_REPEATS: Final = 3
ROUTINE_FACTOR: Final = 3
"""A template is routine if each node logs it more than this often for each fault."""
_LEVEL: Final = re.compile(
    r"^(?:/[\w-]+]|<\d+\.\d+\.\d+>|\d+\|\w+\|[A-Z]+\||(?![-+][a-z])\W|UTC\b|\d+\]|INFO\b"
    r"|(?i:INFO?|LOG|NOTICE|DEBUG|WRN|ERR|FTL|WARN(?:ING)?|ERROR|FATAL)\b(?=[]:]))*"
)
"""Matches what precedes a message once its timestamp is removed: a level, a process id and punctuation."""
REPLACED_DATA: Final = re.compile(
    r"roll(?:ing|ed)? ?back(?!:| manager| segment)|(?<!to )truncat|diverg|rewinding|_rewind|flushing old|repair"
    r"|(?:install|restor|appl|load)(?:ed|ied) .{,120}snapshot",
    re.I,
)
_ELECTED: Final = re.compile(
    r"(?:became|becoming|entering|transition\w{,3} to|promoted\b.{,80} to|->) (?:the )?(?:leader|primary|master)"
    r"|master mode enabled|election won|won (?:the )?election|self is new .{,80}leader|\bLEADING\b",
    re.I,
)
_ERROR: Final = re.compile(r"\b(?:err|error|fatal|ftl)\b", re.I)
_FAILURE: Final = re.compile(rf"(?i:{_ERROR.pattern})|^[\w.$]+(?:Error|Exception)\b")
_ASYNCIO_DETAIL: Final = re.compile(r"[a-z_]+: <")
"""A line such as "handle: <Handle run()>", which asyncio logs between a message and its traceback."""
_NUMBER: Final = re.compile(r"(?<![^\W_])-?\d+")
NETWORK_ERROR: Final = re.compile(
    r"connection (?:refused|reset)|broken pipe|i/o timeout|deadline exceeded|no route|\bEOF\b|dial tcp|closed network"
    r"|lost connection",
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
    earliest: int
    latest: int

    def claim(self) -> Claim:
        time, by = (self.time, None) if self.latest - self.earliest <= ARRIVAL_NS else (self.earliest, self.latest)
        return Claim(text=log_message(self.text), time=time, by=by, node=self.log, log_line=self.number)


def mention_of(name: str) -> re.Pattern[str]:
    """Returns a pattern for a name with no letter or digit next to it."""
    return re.compile(rf"(?<![^\W_]){re.escape(name)}(?![^\W_])")


def lines_naming(operations: Sequence[Operation], log: str, evidence: Evidence) -> list[Line]:
    """Returns the lines since an anomaly's last update that have its key and its value."""
    updates = [op for op in operations if op.f not in OBSERVING and op.key]
    if not updates:
        return []
    key, sent_ns, value = updates[-1].key or "", updates[-1].invoke.time, _written(updates[-1])
    mention = mention_of(key)
    lines = [line for line in evidence.log_lines(log) if key in line.text and mention.search(line.text)]
    if isinstance(value, int):
        lines = _with_number(value, key, lines, evidence.log_templates[log] if lines else (), evidence)
    elif isinstance(value, str):
        lines = [line for line in lines if mention_of(value).search(line.text)]
    return [line for line in lines if line.latest >= sent_ns]


def _written(update: Operation) -> object:
    value = update.invoke.value
    return value[-1] if update.f == "cas" and isinstance(value, list) and value else value


def _with_number(
    value: int, key: str, lines: Sequence[Line], templates: Sequence[Template], evidence: Evidence
) -> list[Line]:
    """Returns the lines that have a number in the place where their template has the key's values.

    Values are small, so an index or a size may equal one by chance. The place is that which fits the key's updates
    best, and then the first after the key."""
    written, mention = {str(_written(op)) for op in evidence.on_key(key)}, mention_of(key)
    columns: dict[Template, dict[int, list[tuple[str, Line]]]] = {}
    for line in lines:
        message = line.text[line.timestamp.end if line.timestamp else 0 :]
        before, after, *_ = *mention.split(message, maxsplit=1), ""
        numbers = _NUMBER.findall(after, 0, MAX_CHARACTERS) + _NUMBER.findall(before[-MAX_CHARACTERS:])[::-1]
        for place, number in enumerate(numbers):
            columns.setdefault(templates[line.number - 1], {}).setdefault(place, []).append((number, line))

    def fit(column: list[tuple[str, Line]]) -> int:
        return sum(1 if number in written else -1 for number in dict(column))

    best = (max(places.values(), key=fit) for places in columns.values())
    return sorted(line for column in best if fit(column) > 0 for number, line in column if number == str(value))


def rare_lines(log: str, begin: int, end: int, evidence: Evidence, near: Sequence[int]) -> list[Line]:
    """Returns a line for each rare template in a period: the most severe, the rarest, then the closest to `near`.

    A template is rare if there is at most one line for each node and fault, and the node's first start had none."""
    limit = len(evidence.nodes) * max(1, len(evidence.faults))
    lines = [*zip(evidence.log_lines(log), evidence.log_templates.get(log, ()), strict=False)]
    main_ns = main.begin if (main := evidence.info.main_phase) else 0
    at_start = {template for line, template in lines if (line.time or 0) < main_ns}
    ranked = [
        (-severity(line.text), count, min(abs(line.time - time) for time in near), line, template)
        for line, template in lines
        if line.time is not None and max(begin, 0) <= line.time <= end and _stands_alone(line)
        if template and template not in at_start and (count := evidence.template_counts[template]) <= limit
    ]
    closest: dict[Template, Line] = {}
    for *_, line, template in sorted(ranked):
        closest.setdefault(template, line)
    return [line for line in closest.values() if not NETWORK_ERROR.search(line.text)]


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


def lasting_error(nodes: Sequence[str], begin: int, end: int, evidence: Evidence) -> Claim | None:
    """Returns an error that these nodes kept logging in a period, unless one had before or another log has it too.

    An exception need only be new since the first fault: it may disable one node after another until too few remain."""

    def template(line: LogLine) -> Template:
        return evidence.log_templates[line.log][line.number - 1]

    earliest = -end  # lines from the servers' start-up have negative times
    errors = [each for log in evidence.logs for each in lines_between(log, _FAILURE, earliest, end, evidence)]
    own = [line for line in errors if line.log in nodes and line.time >= begin]
    familiar = {template(line) for line in errors if line.log not in nodes or line.time < begin}
    first_fault_ns = min([begin, *(fault.from_ns for fault in evidence.faults)])
    routine = {template(line) for line in errors if line.time < first_fault_ns}
    repeats = Counter(map(template, own))
    in_second_half = (line for line in reversed(own) if line.time >= (begin + end) // 2)
    for line in sorted(in_second_half, key=lambda line: -severity(line.text)):
        if template(line) not in routine and repeats.pop(template(line), 0) >= MIN_REPEATS:
            exception = exception_after(evidence.log_lines(line.log)[line.number :])
            if template(line) not in familiar or (exception and not NETWORK_ERROR.search(exception)):
                return msgspec.structs.replace(line.claim(), text=log_message(line.text) + exception)
    return None


def exception_after(following: Sequence[Line]) -> str:
    """If these lines continue a message with a Python traceback, returns its error and location in parentheses."""
    traceback = [*dropwhile(_ASYNCIO_DETAIL.match, (line.text for line in following[:MAX_LINES]))]
    if not traceback or not traceback[0].startswith("Traceback"):
        return ""
    if raised := parse_crash(traceback):
        return f" ({plain(raised.error, 120)}, at {plain(raised.location, 120)})"
    return next((f" ({plain(text, 120)})" for text in traceback[1:] if not text.startswith(" ")), "")


def last_error(log: str) -> str:
    """Returns the most severe of a log's last errors, other than those of peers that could not be reached, or ""."""
    errors = (line for line in reversed(log.splitlines()) if _ERROR.search(line) and not NETWORK_ERROR.search(line))
    return log_message(max(islice(errors, LAST_ERRORS), key=severity, default=""))


def last_line(logs: Sequence[str], topic: re.Pattern[str], begin: int, end: int, evidence: Evidence) -> Claim | None:
    """Returns the last message on a topic in a period, unless it is routine, from start-up or about another group."""
    start_up_ns = min(NEAR_NS, evidence.faults[0].from_ns) if evidence.faults else NEAR_NS
    lines = [line for log in logs for line in lines_between(log, topic, max(begin, start_up_ns), end, evidence)]
    routine = ROUTINE_FACTOR * max(1, len(evidence.nodes)) * max(1, len(evidence.groups)) * (1 + len(evidence.faults))
    for line in sorted(lines, reverse=True):
        if evidence.template_counts[evidence.log_templates[line.log][line.number - 1]] > routine:
            continue
        if concerns_group(line, evidence) and affirms(log_message(line.text), topic):
            return line.claim()
    return None


def concerns_group(line: LogLine, evidence: Evidence) -> bool:
    """A node of several replication groups must say which one it means."""
    is_shared = sum(line.log in group.timelines for group in evidence.groups.values()) > 1
    return not is_shared or bool(evidence.group_name and mention_of(evidence.group_name).search(line.text))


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
    return (
        None
        if line is None or not line.moment.is_precise
        else msgspec.structs.replace(line, text="became leader", fact="leader")
    )


def recent_election(time: int, evidence: Evidence) -> Claim | None:
    """Returns the last election shortly before a time. Without terms, only a log shows a re-election."""
    for each in reversed(evidence.leaderships):
        if each.begin <= time + 2 * NEAR_NS and each.end >= time - NEAR_NS:
            # A term has one election, before the first poll that shows it. MongoDB, for example, logs its
            # "transition to primary" only after it has caught up, which can take seconds.
            latest_ns = min(time, each.begin) if each.term else time
            if logged := _logged_election(each.node, time - NEAR_NS, latest_ns, evidence):
                return logged
            if each in evidence.group.elections and time - NEAR_NS <= each.begin <= time:
                return election_of(each, evidence)
    return None


def _timed_lines(log: str, evidence: Evidence) -> Iterator[LogLine]:
    return with_times(evidence.log_lines(log), log)


def with_times(lines: Sequence[Line], log: str) -> Iterator[LogLine]:
    """Yields those lines of a log whose timestamps can be aligned with the history."""
    for line in lines:
        if line.time is not None and _stands_alone(line) and line.latest - line.earliest <= MAX_UNCERTAINTY_NS:
            yield LogLine(line.time, line.number, line.text, log, line.earliest, line.latest)


def _stands_alone(line: Line) -> bool:
    """A line without a timestamp continues a message, and is quoted only if it is the fatal part."""
    return bool(line.timestamp) or severity(line.text) == FATAL_SEVERITY


def log_message(line: str, limit: int = MAX_CHARACTERS) -> str:
    """Returns a line's message without its timestamp and level. A long one loses its last attributes or sentences."""
    message = _structured_message(line) if line.startswith("{") else ""
    if not message:
        timestamp = find_timestamp(line)
        rest = line[timestamp.end if timestamp else 0 :][:MAX_READ_CHARACTERS]
        if (level := WARNING.search(rest, 0, 30)) is not None:
            rest = rest[level.end() :]
        message = _LEVEL.sub("", rest)
        prefix = rest.removesuffix(message)
        message = (prefix[len(prefix.rstrip("[(<{'\"`/")) :] + message).strip()
    if len(message) > limit:
        breaks = [found.start() for found in _ATTRIBUTE.finditer(message, 0, limit)]
        message = message[: breaks[-1]] if breaks else message
    return plain(message, limit)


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
