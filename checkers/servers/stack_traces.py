"""Extracts the error and its source location from a server's log. Each part of this file builds on those before it:

1. `bounded`, `innermost` and `short_error` shorten the text of an error.
2. A `Crash` holds an error and its location. Its `site` lets a search recognize the same crash in another run.
3. `parse_crash` reads a stack trace that starts at a known line.
4. `logged_error` reads an error from a single line.
5. `last_crash` searches the end of a log for the reason why a process died.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice, pairwise
from typing import Final, NamedTuple

import msgspec

# 1. The text of an error.

MAX_QUOTED_CHARACTERS: Final = 500
MAX_PARSED_CHARACTERS: Final = 2000
"""The rest of an error or a frame is not examined, which bounds the time that a pattern can take."""
MIN_CLAUSE_WORDS: Final = 4


def bounded(line: str, limit: int = MAX_QUOTED_CHARACTERS) -> str:
    """Truncates a log line or an error that is too long to quote, such as a dump of data."""
    excess = len(line) - limit
    return f"{line[:limit]} [{excess:,} more characters]" if excess > 0 else line


_NESTED: Final = re.compile(
    r'(?:(?:[{,] ?(?:source|cause|inner|err|error|message|msg|reason): |\w\((?=")|; nested exception is )'
    r"(?:\w+(?:(?:::|\.)\w+)+: )*)\"?",
    re.IGNORECASE,
)
"""Where a structure such as Rust's `Io { source: Error("...") }` holds another error, up to that error's own words."""
_NESTED_END: Final = re.compile(r'"[,)\s]|"$| }|, \w+: |\)+$')  # a closing quote or bracket, or the next field
_STRUCTURE_START: Final = re.compile(r"\w(?:\(| \{)|; nested")  # `Error(`, `Io {` or "; nested"
_DATA: Final = re.compile(r"\b[A-Z]\w*(?:\(| \{)")
"""The start of a dumped structure, such as `Some(` or `LogId {`."""


def innermost(error: str) -> str:
    """Returns the last message inside a structure of nested errors, or else the whole error.

    For `Io { source: Error("disk is full") }`, the result is `disk is full`."""
    for nested in reversed([*_NESTED.finditer(error, 0, MAX_PARSED_CHARACTERS)]):
        before, after = error[: nested.end()], error[nested.end() : MAX_PARSED_CHARACTERS]
        message = _without_data(_NESTED_END.split(after, maxsplit=1)[0])
        if _STRUCTURE_START.search(before) and len(message.split()) > 1:
            return message.strip()
    return error


def _without_data(message: str) -> str:
    """Returns "bad entry" for "bad entry: got LogId { term: 2 }"."""
    data = _DATA.search(message)
    if data is None:
        return message
    before = message[: data.start()]
    return before.rpartition(": ")[0] or before


_WRAPPER: Final = re.compile(
    r"(?:^|(?<=:)|(?<=: ))(?>[^:]*\b(?:failed to|unable to|cannot|could not|error \w+ing)\b)[^:]*: ", re.IGNORECASE
)
"""A clause with which Go programs, among others, wrap an error."""
_CLAUSE_END: Final = re.compile(r"[:;.!] ")


def short_error(error: str, limit: int = 120) -> str:
    """Returns the innermost message of an error.

    One that exceeds the limit is cut after its first clause of several words, which drops advice and dumps of data."""
    error = innermost(error)
    if len(error) <= limit:
        return error
    clause_start = 0
    wrappers = [*_WRAPPER.finditer(error)]
    if len(wrappers) > 1:  # of "failed to start: cannot open the log: CAUSE", keep "cannot open the log: CAUSE"
        error = error[wrappers[-1].start() :].strip()
        clause_start = len(wrappers[-1][0].lstrip())
    for clause_end in _CLAUSE_END.finditer(error, clause_start):
        if len(error[clause_start : clause_end.start()].split()) >= MIN_CLAUSE_WORDS:
            return error[: clause_end.start()]
        clause_start = clause_end.end()
    return error


# 2. A crash and its site.

MAX_SITE_CHARACTERS: Final = 200
_VARIABLE: Final = re.compile(r"(?<![\w.])/[\w./-]+|'[^'\s]*'|(?:\b[a-f]{8,}\b|\b\w*\d\w*)(?:[-+:., ]+\w*\d\w*)*")
"""Absolute paths, quoted names, and runs of numbers, addresses and ids."""


class Crash(NamedTuple):
    error: str
    location: str = ""
    lines: int = 1
    """The number of log lines that belong to this crash and need no report of their own."""
    frames: Sequence[str] = ()
    """The top of the stack, innermost first."""
    start: int = -1
    """Where `last_crash` found its first line, counted from the end of the log."""

    @property
    def details(self) -> dict[str, object]:
        """What an anomaly records about the crash."""
        error = bounded(self.error.strip())
        return {"site": self.site, "error": error, "location": self.location, "frames": [*self.frames]}

    @property
    def site(self) -> str:
        """Identifies the crash across runs and commits: "no entry 17" at log.go:42 is "no entry # at log.go"."""
        error = innermost(self.error.removesuffix(" [recovered]"))  # Go adds this to a panic that was raised again
        error = _VARIABLE.sub("#", error[:MAX_PARSED_CHARACTERS]).strip()
        error = re.sub(r'"[^"]*"', _mask_quoted_data, error)
        while len(error) > MAX_SITE_CHARACTERS:  # cut it at a word boundary
            error = error[:MAX_SITE_CHARACTERS].rpartition(" ")[0]
        # Line numbers, the versions of Go modules and the numbers of Go closures change between commits.
        location = re.sub(r":\d+|@v[\w.+-]+|\.func[\d.]+", "", self.location)
        return f"{error} at {location}" if location else error


def _mask_quoted_data(quoted: re.Match[str]) -> str:
    """Replaces quoted text that has many variable parts, which makes it data rather than a message."""
    return "#" if quoted[0].count("#") > 2 else quoted[0]


# 3. Stack traces, by language.

MAX_LINES: Final = 400
"""How far a stack trace is followed."""
MAX_FRAMES: Final = 4


def parse_crash(lines: Sequence[str]) -> Crash | None:
    """Parses the Python, Go, Rust or JVM stack trace that the first line starts or announces."""
    return _parse_python(lines) or _parse_go(lines) or _parse_rust(lines) or _parse_java(lines)


def _short_path(path: str) -> str:
    """Keeps the file and its directory, so that the location does not depend on where the server is installed."""
    return "/".join(path.split("/")[-2:])


def _is_unindented(line: str) -> bool:
    return bool(line) and not line[0].isspace()


_TRACEBACK: Final = "Traceback (most recent call last)"
_CHAINED: Final = ("The above exception was the direct cause", "During handling of the above exception")
_PYTHON_FRAME: Final = re.compile(r'\s+File "(.+)", line (\d+), in (.+)')


def _parse_python(lines: Sequence[str]) -> Crash | None:
    """Returns the last exception of a chain. Each has indented frames, outermost first, and then its error."""
    start = next((index for index, line in enumerate(lines[:2]) if line.startswith(_TRACEBACK)), None)
    if start is None:
        return None
    crash = None
    frames: list[str] = []
    for index, line in enumerate(lines[start:], start):
        if frame := _PYTHON_FRAME.fullmatch(line, 0, MAX_PARSED_CHARACTERS):
            path, line_number, function = frame.groups()
            frames.insert(0, f"{_short_path(path)}:{line_number} in {function}")
        elif frames and _is_unindented(line):
            crash = Crash(error=line, location=frames[0], lines=index + 1, frames=frames[:MAX_FRAMES])
            chain_continues = any(following.startswith(_CHAINED) for following in lines[index + 1 : index + 3])
            if not chain_continues:
                break
            frames = []
    return crash


_GO_PANIC: Final = ("panic: ", "fatal error: ")
_GO_FRAME: Final = re.compile(r"\t(?P<path>\S+\.go):(?P<line>\d+)")
_REPORTING_FRAME: Final = re.compile(
    r"(?:^|/)runtime/|go\.uber\.org/zap|(?:^|/)log/log\.go|logger\.go|capnslog|logrus"
    r"|^(?:__libc_start|_start$|start_thread|_*clone)"
    r"|stacktrace|backtrace|fatal_signal|signal_?handler|__restore_rt|__interceptor|__assert|\b(?:abort|raise|gsignal)\b",
    re.IGNORECASE,
)
"""Frames that start a thread or report a crash, and so are the same for every bug."""


def _parse_go(lines: Sequence[str]) -> Crash | None:
    """Reads the first goroutine of a panic. A frame has two lines, such as "raft.step(0x1)" and "raft/log.go:42"."""
    if not lines[0].startswith(_GO_PANIC):
        return None
    frames: list[str] = []
    lines_to_top_frame = 0
    for lines_read, (call, source) in enumerate(pairwise(lines), start=2):
        if frames and not source.strip():  # the next goroutine follows
            break
        frame = _GO_FRAME.match(source)
        if frame is None or _REPORTING_FRAME.search(frame["path"]):
            continue
        if not frames:
            lines_to_top_frame = lines_read
        function = "" if call.startswith("goroutine ") else f" in {_go_function(call)}"
        frames.append(f"{_short_path(frame['path'])}:{frame['line']}{function}")
    if not frames:
        return None
    return Crash(error=lines[0], location=frames[0], lines=lines_to_top_frame, frames=frames[:MAX_FRAMES])


def _go_function(call: str) -> str:
    """Returns "raft.step" for "a.org/raft.step(0x1)" and for "created by a.org/raft.step in goroutine 1"."""
    end_of_name = "(" if call.endswith(")") else " in "
    function = call.removeprefix("created by ").rpartition(end_of_name)[0] or call
    return function.rpartition("/")[2]


MAX_NATIVE_FRAMES: Final = 10
"""Frames further down are those of the thread's start."""
_NATIVE_FRAME: Final = re.compile(
    # gdb, glog and sanitizers: #1 0x4f2a in flush(int) src/log.cc:17:3
    r"\s*(?:#\d+|@) +(?P<address>0x[0-9a-f]+) +"
    r"(?:in )?(?P<function><unknown>|[^\s(]+)(?:.* (?P<file>\S+:\d+)(?::\d+)?$)?"
    # glibc: ./server(flush+0x1c) [0x4f2a]
    r"|[^\s(]+\((?P<symbol>[^()+]*)(?:\(.*\))?\+0x[0-9a-f]+\) ?\[(?P<bracketed>0x[0-9a-f]+)\]"
)
_SIGNAL_RETURN: Final = re.compile(r"_*(?:sigaction|restore_rt|sigtramp|kernel_rt_sigreturn|killpg)")
"""The frame between a signal's handler and the code that it interrupted."""


def _native_frame(line: str) -> re.Match[str] | None:
    return _NATIVE_FRAME.match(line, 0, MAX_PARSED_CHARACTERS)


def _parse_native(error: str, lines: Sequence[str]) -> Crash:
    """Reads a backtrace of glibc, gdb or a sanitizer. Without symbols, it has addresses but no location."""
    named: list[str] = []
    addresses = []
    for frame in islice(filter(None, map(_native_frame, lines)), MAX_NATIVE_FRAMES):
        function = re.sub(r"\+(?:0x)?[0-9a-f]+$", "", frame["function"] or frame["symbol"])
        addresses.append(f"{frame['address'] or frame['bracketed']} (no symbol)")
        if _SIGNAL_RETURN.fullmatch(function):
            named = []
        elif function and function != "<unknown>" and not _REPORTING_FRAME.search(function):
            named.append(f"{_short_path(frame['file'])} in {function}" if frame["file"] else function)
    if named:
        return Crash(error, named[0], frames=named[:MAX_FRAMES])
    return Crash(error, frames=addresses[:MAX_FRAMES])


_RUST_PANIC: Final = re.compile(r"panicked at (\S+\.rs):(\d+):\d+:$")


def _parse_rust(lines: Sequence[str]) -> Crash | None:
    panic = _RUST_PANIC.search(lines[0])
    if panic is None or len(lines) < 2:
        return None
    return Crash(f"panic: {lines[1]}", f"{_short_path(panic[1])}:{panic[2]}", lines=2)


_JAVA_THREAD: Final = re.compile(r'Exception in thread "[^"]*" (.+)')
_JAVA_FRAME: Final = re.compile(r"\s+at (?:[^\s(]+/)?+([^\s(]+)\((\S+):(\d+)\)")


def _parse_java(lines: Sequence[str]) -> Crash | None:
    thread = _JAVA_THREAD.match(lines[0])
    return _with_java_frames(thread[1], lines) if thread else None


def _with_java_frames(error: str, lines: Sequence[str]) -> Crash:
    frames = []
    for line in lines[1 : 1 + MAX_FRAMES]:
        frame = _JAVA_FRAME.match(line, 0, MAX_PARSED_CHARACTERS)
        if frame is None:
            break
        method, file, line_number = frame.groups()
        frames.append(f"{file}:{line_number} in {method}")
    return Crash(error, frames[0] if frames else "", frames=frames)


# 4. Errors in a single log line.

_SEVERE: Final = re.compile(
    r"\[?\b(?:FATAL|CRITICAL|CRIT|FTL|EMER|ERROR|ERR)\b[]:|]*| [CF] \| | [EF]> |^F\d{4} \S+ +\d+|(?=\b[Ff]atal\b)"
)
"""The severity of an error, in the common formats of logs."""


_FATAL: Final = re.compile(
    r"\b(?:FATAL|PANIC|CRIT(?:ICAL)?|FTL|EMERG?)\b"
    r'|(?:\[|level=|"level": ?")(?:fatal|panic|crit|emerg)|"s":"F"| [CF] \| | F> |^F\d{4} '
)
_ERROR: Final = re.compile(r'\bERR(?:OR)?\b|(?:\[|level=|"level": ?")error|"s":"E"| E \| | E> |^E\d{4} ')
_WARNING: Final = re.compile(r'\b(?:WARN(?:ING)?|WRN)\b|(?:\[|level=|"level": ?")[Ww]arn|"s":"W"| W \| | W> |^W\d{4} ')
FATAL_SEVERITY: Final = 3


def severity(line: str) -> int:
    """Returns 3 for a fatal error, 2 for an error, 1 for a warning, and 0 for any other line."""
    levels = enumerate((_WARNING, _ERROR, _FATAL), start=1)
    return max((level for level, marker in levels if marker.search(line, 0, MAX_PARSED_CHARACTERS)), default=0)


def logged_error(line: str) -> Crash | None:
    """Returns the message of a line that was logged as an error, without its timestamp."""
    with suppress(msgspec.MsgspecError, UnicodeError, RecursionError):  # if it is not JSON, read it as plain text
        record = msgspec.json.decode(_without_cut_field(line), type=dict[str, object])
        severity = record.get("level") or record.get("s")  # MongoDB writes "s": "F" for fatal
        if str(severity).lower() in ("fatal", "panic", "error", "f"):
            message = ": ".join(str(record[name]) for name in ("msg", "error") if name in record)
            return Crash(message, str(record.get("caller", "")))
        return None
    level = _SEVERE.search(line)
    return Crash(line[level.end() :].removeprefix(" ** ").strip()) if level else None


def _without_cut_field(line: str) -> str:
    """Closes a JSON record that was shortened within its last field, which is usually a stack trace."""
    if line.startswith("{") and not line.rstrip().endswith("}"):
        return line.rpartition(',"')[0] + "}"
    return line


# 5. The reason why a process died.

_LINE_PREFIX: Final = re.compile(
    r"^.{0,60}?\d\d:\d\d:\d\d(?:[.,]\d+)?(?:Z|[-+]\d\d:?\d\d)?[]\s|:]*(?:\d+\|\w+\|[A-Z]+\||(?P<warning>#) )?"
)
"""A timestamp, and the fields that Redis and Open vSwitch put around it."""
_COMPLAINT: Final = re.compile(
    r"\b(?:error|fail(?:ed|ure|s)?|cannot|can't|could not|couldn't|unable|invalid|corrupt\w*|bad|unexpected|no such"
    r"|denied|already in use|unknown|unsupported|missing|not found|mismatch|refus\w+)\b",
    re.IGNORECASE,
)
"""Words that show a message without a severity to be an error."""
MAX_REPORT_LINES: Final = 5000
"""How far from the end of a log a fatal report is looked for."""
_FATAL_REPORTS: Final = (
    re.compile(r"^(?:panic: |fatal error: ).*"),
    re.compile(
        r"(?:Guru Meditation: |\bPANIC:  |==> '.{,500}' is not true|\b[Aa]ssertion .{,500}\bfailed\b|^what\(\): ).*"
    ),
    re.compile(r"ERROR: \w+Sanitizer\b.*|\bcrashed by signal\b.*|\bAssertion failure\b.*"),
    re.compile(r"(?:\b[\w.-]{1,60}+ )?\b(?:[Gg]ot|[Ff]atal) signal:? (?:4|6|7|8|11)\b"),
)
"""Lines that a process writes only as it dies, the most informative first. A long report may follow such a line."""
_SIGNAL_NAME: Final = re.compile(
    r"(?i:segmentation fault|bus error|illegal instruction)|\bSIG(?:SEGV|ABRT|BUS|ILL|FPE)\b"
)
MAX_PREAMBLE_LINES: Final = 100
"""How many lines, such as the registers, may precede a backtrace."""
MAX_TRAILING_LINES: Final = 40
"""An exception that is followed by this many lines of log was probably handled."""
MAX_SHUTDOWN_LINES: Final = 8
"""How many of a log's last messages may hold the JVM exception that ended the server."""
_JAVA_EXCEPTION: Final = re.compile(r"(?:Caused by: )?((?:[\w$]+\.)+[\w$]*(?:Exception|Error)\b.*)")
MAX_FAREWELL_LINES: Final = 2
"""How many lines such as "shutting down" may follow the error that ended a server."""
_FAREWELL: Final = re.compile(r"\b(?:stopp|exit|abort|terminat|shut(?:ting)? ?down|bye\b)", re.IGNORECASE)


def last_crash(lines: Sequence[str], *, gave_up: bool = False) -> Crash | None:
    """Returns why a process died, given its log: a fatal report, or else a stack trace near the end.

    If it `gave_up`, which means that it exited by itself with an error code, an error in its last lines is enough."""
    lines = lines[-MAX_REPORT_LINES:]
    for pattern in _FATAL_REPORTS:
        for start in reversed(range(len(lines))):
            if found := pattern.search(lines[start], 0, MAX_PARSED_CHARACTERS):
                report = lines[start : start + MAX_LINES]
                return (_parse_go(report) or _parse_native(found[0].strip(), report))._replace(start=start - len(lines))
    for start in reversed(range(max(0, len(lines) - MAX_LINES), len(lines))):
        crash = _parse_python(lines[start:]) or _parse_rust(lines[start:]) or _parse_java(lines[start:])
        if crash is not None and len(lines) - start - crash.lines < MAX_TRAILING_LINES:
            return crash._replace(start=start - len(lines))
    if lines and gave_up and (crash := _last_logged_java_exception(lines[-MAX_LINES:]) or _last_error_line(lines)):
        return crash
    return _last_backtrace(lines)


def _last_backtrace(lines: Sequence[str]) -> Crash | None:
    """Reads a native backtrace at the end of a log, however the server has announced it."""
    frames = [position for position in range(-min(len(lines), MAX_LINES), 0) if _native_frame(lines[position])]
    if len(frames) < 2 or frames[-1] < -MAX_TRAILING_LINES:
        return None
    # Other threads may log between two frames.
    first = max((later for earlier, later in pairwise(frames) if later - earlier > MAX_FRAMES), default=frames[0])
    for start in range(first, max(first - MAX_PREAMBLE_LINES, -len(lines)) - 1, -1):
        if signal := _SIGNAL_NAME.search(lines[start]):
            return _parse_native(signal[0], lines[first:])._replace(start=start)
    return _parse_native("backtrace", lines[first:])._replace(start=first)


def crash_output(lines: Sequence[str], start: int | None = None) -> list[int]:
    """Returns the positions of the lines with which a crash's output begins, and of its innermost frames.

    Without a `start`, the lines are those of a process that has exited."""
    if start is None:
        crash = last_crash(lines, gave_up=True)
        start = len(lines) + (crash.start if crash else -1)
    report = lines[start : start + MAX_LINES]
    if report and (parsed := parse_crash(report)):
        frames = max(0, parsed.lines - 2 * MAX_FRAMES)
    else:
        frames = next((n for n, line in enumerate(report[:MAX_PREAMBLE_LINES]) if _native_frame(line)), 0)
    shown = {*range(start - 2, start + 3), *range(start + frames, start + frames + 3 * MAX_FRAMES)}
    return sorted(position for position in shown if 0 <= position < len(lines))


def last_words(lines: Sequence[str]) -> str:
    """Returns the last message of a process without its variable parts, unless the process had logged that before."""
    messages = [Crash(_LINE_PREFIX.sub("", bounded(line))).site for line in lines[-MAX_LINES:] if line.strip()]
    return messages[-1] if messages and messages[-1] not in messages[:-1] else ""


def _last_logged_java_exception(lines: Sequence[str]) -> Crash | None:
    """Returns the root cause of a JVM exception that a server logged as an error just before it exited."""
    messages = [number for number, line in enumerate(lines) if _is_unindented(line)]  # frames are indented
    for start in reversed(messages[-MAX_SHUTDOWN_LINES:]):
        if exception := _JAVA_EXCEPTION.match(lines[start]):
            # The log message that introduces the chain of exceptions has the severity.
            headings = [lines[n] for n in messages if n < start and not _JAVA_EXCEPTION.match(lines[n])]
            is_error = bool(headings) and _SEVERE.search(headings[-1])
            return (
                _with_java_frames(exception[1], lines[start:])._replace(start=start - len(lines)) if is_error else None
            )
    return None


def _last_error_line(lines: Sequence[str]) -> Crash | None:
    """Returns a fatal error near the end, or else the error in the last line or just before it.

    One without a severity may precede only a farewell."""
    for start in range(-1, -min(len(lines), MAX_TRAILING_LINES) - 1, -1):
        if severity(lines[start]) == FATAL_SEVERITY:
            if start < -1 and not last_words(lines[: start + 1]):  # it has survived that before, as PostgreSQL does
                break
            return (logged_error(lines[start]) or Crash(_LINE_PREFIX.sub("", lines[start])))._replace(start=start)
    last, *earlier = reversed(lines[-MAX_FAREWELL_LINES - 1 :])
    errors = [logged_error(last), _complaint(last), *map(logged_error, earlier)]
    if _FAREWELL.search(last):
        errors += map(_complaint, earlier[:1])
    return next(filter(None, errors), None)


def _complaint(line: str) -> Crash | None:
    prefix = _LINE_PREFIX.match(line)
    message = line[prefix.end() if prefix else 0 :].strip()
    sounds_like_error = _COMPLAINT.search(message) or (prefix and prefix["warning"])
    return Crash(message) if sounds_like_error and not message.startswith("{") else None  # JSON states its severity
