"""Parses and validates schedule files. Each error names its position in the file."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from importlib.metadata import version
from itertools import zip_longest
from math import isfinite
from typing import Any, Final, TypeVar

import msgspec

from raftstorm.checkers.faults.crash_points import LINUX, LINUX_ANY_BYTE, POSIX, SEMANTICS
from raftstorm.checkers.formatting.durations import to_seconds
from raftstorm.checkers.operations.operation import BLIND_WRITES, OBSERVING
from raftstorm.checkers.units import NS
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.by_role import by_role
from raftstorm.harness.nemesis.commands import MAX_LOAD, Inject, Load, Note, check_command
from raftstorm.harness.nemesis.fault_arguments import check_names
from raftstorm.harness.nemesis.power import cuts_power
from raftstorm.harness.nemesis.program import Span, Until
from raftstorm.harness.plugins.client import READ_MODES, Invocation, Part
from raftstorm.harness.plugins.fault import ClusterView, FaultKind, NoTarget
from raftstorm.harness.plugins.topology import Topology
from raftstorm.harness.schedules.script import MAX, Change, Script, Timetable, from_timetable
from raftstorm.harness.toml_file import TomlFile, read_toml, with_final_period
from raftstorm.results.storage.format_versions import unsupported_format

T = TypeVar("T")
MAX_MB: Final = 64
"""The size limit is generous because a schedule may contain every operation of a long run."""
_TABLES: Final = ("fault", "operation", "load", "note", "repeat")
MAX_REPEATED: Final = 5_000
_TIMES: Final = ("at", "for", "until")
_DURATIONS: Final = (*_TIMES, "after", "age", "timeout")
_SECONDS_KEY: Final = re.compile(r"(?<!_per)_s$")
"""Matches a key such as `offset_s`, but not a rate such as `bytes_per_s`."""
_CONDITIONS: Final = ("begin_when", "end_when")
_COMMON_KEYS: Final = (*_TIMES, *_CONDITIONS, "kind", "variant", "episode")
_OPERATION: Final = ("at", "process", "f", "key", "value", "value_json", "read", "node", "turns", "forms")

FORMAT: Final = 1
_FORMAT_COMMENT: Final = re.compile(
    r"(?:[ \t]*+(?:#[^\n]*+)?+\n)*?"  # blank lines and other comments
    r"# A schedule of format (?P<number>\d{1,9}), written by raftstorm (?P<writer>\S+)"
)


@dataclass(frozen=True)
class Bounds:
    """The properties of a run that a schedule is validated against."""

    nodes: tuple[str, ...]
    time_limit_s: float
    owned: Callable[[Invocation], bool] = lambda invocation: True
    """Whether an operation belongs to one of the workloads."""
    read_mode: str = "linearizable"
    """The default for reads that specify no mode."""
    topology: Topology | None = None

    def load_kind(self, name: str) -> FaultKind:
        return by_role({name: plugins.load("fault", name)}, self.topology)[name]


@dataclass(frozen=True)
class _Heading:
    """The position of a table in the schedule file, for error messages."""

    file: TomlFile
    words: str

    def __str__(self) -> str:
        return self.words

    def error(self, reason: str) -> BadInput:
        return self.file.error(self.words, reason)


def read_script(path: str, bounds: Bounds) -> Script:
    """Reads a schedule file. Raises BadInput if it is invalid."""
    tables, headings = _tables(path)

    def parse_all(name: str, parse: Callable[[Mapping[str, Any], Bounds], T]) -> Iterator[T]:
        for table, heading in zip(tables[name], headings[name], strict=True):
            try:
                yield parse(table, bounds)
            except BadInput as error:
                raise heading.error(str(error)) from error

    spans = list(parse_all("fault", _fault))
    _check_overlaps(spans, headings["fault"], bounds)
    operations = sorted(parse_all("operation", _operation), key=lambda operation: operation.time)
    timetable = Timetable(spans, [*parse_all("load", _load), *parse_all("note", _note)])
    for period, heading in zip(parse_all("repeat", _repeat), headings["repeat"], strict=True):
        timetable = _with_repeats(timetable, period, heading, bounds)
    script = from_timetable(_with_ids(timetable.spans), timetable.changes, operations)
    return replace(script, warning=_missing_value(tables["operation"], headings["operation"]))


def _with_ids(spans: Sequence[Span]) -> Iterator[Span]:
    for number, span in enumerate(sorted(spans, key=lambda span: span.at_s), start=1):
        yield replace(span, fault=replace(span.fault, id=f"f{number}"))


def _with_repeats(once: Timetable, period: tuple[float, float, int], heading: _Heading, bounds: Bounds) -> Timetable:
    at_s, length_s, times = period
    entries = len(once.spans) + len(once.changes)
    if times * (entries + 1) > MAX_REPEATED:
        raise heading.error(f"it would give more than {MAX_REPEATED:,} steps")
    repeated = once.with_repeats(at_s, length_s, times)
    if len(repeated.spans) + len(repeated.changes) == entries:
        raise heading.error("no fault, load or note begins in its period")
    if repeated.end_s > bounds.time_limit_s:
        raise heading.error(
            f"it ends at {repeated.end_s:g} s, but the main phase at {bounds.time_limit_s:g} s (--time-limit)"
        )
    _check_overlaps(repeated.spans, [heading] * len(repeated.spans), bounds)
    return repeated


def _repeat(table: Mapping[str, Any], bounds: Bounds) -> tuple[float, float, int]:
    check_names(table, (*_TIMES, "times"), "a repetition")
    at_s, until_s = _span(table, bounds)
    if not isinstance(times := table.get("times"), int) or times < 2:
        raise BadInput(f"'times' takes a whole number, 2 or more, not {times!r}")
    return at_s, round(until_s - at_s, 9), times


def _tables(path: str) -> tuple[dict[str, list[dict[str, Any]]], dict[str, list[_Heading]]]:
    """Returns the file's tables and their positions, both by the name of the table."""
    file = read_toml("The schedule", path, MAX_MB)
    check_format(file)
    if isinstance(inline := file.content.get("schedule"), dict):  # an experiment that contains its schedule
        file = replace(file, content=inline, text=file.text.replace("[[schedule.", "[["))
    try:
        check_names(file.content, _TABLES, str(file))
    except BadInput as error:
        raise BadInput(with_final_period(str(error))) from error
    tables = {name: [_in_seconds(table) for table in file.tables(name)] for name in _TABLES}
    if not any(tables.values()):
        raise BadInput(f"{file} is empty: add [[fault]], [[operation]], [[load]] or [[note]] tables.")
    return tables, {name: [_Heading(file, words) for words in file.table_locations(name)] for name in _TABLES}


def _in_seconds(table: Mapping[str, Any]) -> dict[str, Any]:
    """Converts durations such as "2m" to seconds. Invalid ones stay, and are reported where the key is read."""
    converted = dict(table)
    for key, value in table.items():
        if key == "steps" and isinstance(value, list):
            converted[key] = [_in_seconds(step) if isinstance(step, dict) else step for step in value]
        elif key in _CONDITIONS and isinstance(value, dict):
            converted[key] = _in_seconds(value)
        elif isinstance(value, str) and (key in _DURATIONS or _SECONDS_KEY.search(key)):
            with suppress(ValueError):
                converted[key] = to_seconds(value)
    return converted


# Faults.


def _fault(table: Mapping[str, Any], bounds: Bounds) -> Span:
    name = table.get("kind")
    if not isinstance(name, str):
        raise BadInput("it has no 'kind'")
    kind = bounds.load_kind(name)
    at_s, until_s = _span(table, bounds)
    details = {key: value for key, value in table.items() if key not in _COMMON_KEYS}
    semantics = details.pop(SEMANTICS, POSIX) if cuts_power(name, details) else LINUX
    if semantics not in (LINUX, LINUX_ANY_BYTE, POSIX):
        raise BadInput(f'{SEMANTICS!r} takes "{LINUX}" or "{POSIX}", not {semantics!r}')
    variant, exact = _variant_or_details(table.get("variant"), details, kind)
    check_command(Inject(name, variant, id="it", exact=exact), {name: kind}, bounds.nodes)  # errors call the fault "it"
    begin_when, end_when = (_condition(table, key) for key in _CONDITIONS)
    if begin_when is not None and begin_when.new_leader:
        raise BadInput("'new_leader' belongs in 'end_when', because it is about the leader before the fault")
    if not isinstance(episode := table.get("episode", ""), str):
        raise BadInput(f"'episode' takes a name, not {episode!r}")
    fault = Inject(name, variant, exact=exact, strict=semantics == POSIX, any_byte=semantics == LINUX_ANY_BYTE)
    return Span(at_s, until_s, fault, begin_when=begin_when, end_when=end_when, episode=episode)


def _condition(fault: Mapping[str, Any], key: str) -> Until | None:
    if key not in fault:
        return None
    table = fault[key]
    if not isinstance(table, dict):
        raise BadInput(f"{key!r} takes a table, like {{writes = 20, timeout = 10}}, not {table!r}")
    check_names(table, ("writes", "new_leader", "all_nodes", "fired", "served_share", "timeout"), repr(key))
    writes = table.get("writes", 0)
    if isinstance(writes, bool) or not isinstance(writes, int) or writes < 0:
        raise BadInput(f"'writes' takes a whole number, 0 or more, not {writes!r}")
    for name in ("new_leader", "all_nodes", "fired"):
        if not isinstance(table.get(name, False), bool):
            raise BadInput(f"{name!r} takes true or false, not {table[name]!r}")
    share = table.get("served_share", 0.0)
    if isinstance(share, bool) or not isinstance(share, int | float) or not 0 <= share < 1:
        raise BadInput(f"'served_share' takes a number that is at least 0 and less than 1, not {share!r}")
    timeout_s = _time(table, "timeout") if "timeout" in table else None
    fired = table.get("fired", False)
    if fired and (key != "end_when" or "steps" not in fault):
        raise BadInput("'fired' belongs in the 'end_when' of a trigger")
    new_leader, all_nodes = table.get("new_leader", False), table.get("all_nodes", False)
    return Until(writes, new_leader, all_nodes, timeout_s=timeout_s, served_share=share, fired=fired)


def _variant_or_details(
    variant: Any, details: dict[str, Any], kind: FaultKind
) -> tuple[str | None, dict[str, Any] | None]:
    """Returns either the variant or the exact details of a fault; the other is None."""
    if variant is None and not details:
        raise BadInput(f"it needs a 'variant' ({', '.join(kind.variants)}), or details of what to hit")
    if variant is None:
        return None, details
    if not isinstance(variant, str):
        raise BadInput(f"'variant' takes a name, not {variant!r}")
    if details:
        raise BadInput(f"it has a 'variant' and {next(iter(details))!r}: a variant chooses its own targets")
    return variant, None


def _span(table: Mapping[str, Any], bounds: Bounds) -> tuple[float, float]:
    at_s = _time(table, "at")
    if ("for" in table) == ("until" in table):
        raise BadInput("it takes either 'for' or 'until', in seconds")
    until_s = _time(table, "until") if "until" in table else at_s + _time(table, "for")
    if round(until_s * NS) <= round(at_s * NS):
        raise BadInput(f"it ends at {until_s:g} s, before it begins")
    if until_s > bounds.time_limit_s:
        raise BadInput(f"it ends at {until_s:g} s, but the main phase at {bounds.time_limit_s:g} s (--time-limit)")
    return at_s, until_s


def _time(table: Mapping[str, Any], name: str) -> float:
    if name not in table:
        raise BadInput(f"it has no {name!r}")
    value = table[name]
    if isinstance(value, bool) or not isinstance(value, int | float) or not isfinite(value) or value < 0:
        raise BadInput(f"{name!r} takes seconds, 0 or more, not {value!r}")
    return float(value)


def _check_overlaps(spans: Sequence[Span], headings: Sequence[_Heading], bounds: Bounds) -> None:
    """Rejects faults that would kill or pause the same node at the same time.

    Faults given by variant are not checked, because they choose free nodes when they start."""
    held: dict[str, list[tuple[Span, _Heading]]] = defaultdict(list)
    for span, heading in sorted(zip(spans, headings, strict=True), key=lambda pair: pair[0].at_s):
        for node in _held(span.fault, bounds):
            for other, other_heading in held[node]:
                if span.at_s < other.until_s:
                    raise heading.error(
                        f"{node} is held until {other.until_s:g} s by the {other.fault.kind} of {other_heading}"
                    )
            held[node].append((span, heading))


def _held(fault: Inject, bounds: Bounds) -> Sequence[str]:
    """Returns the nodes that a fault needs for itself, as far as they are known before the run."""
    kind = bounds.load_kind(fault.kind)
    if not kind.exclusive or fault.exact is None:
        return ()
    try:
        return kind.from_schedule(fault.exact, ClusterView(bounds.nodes)).targets
    except NoTarget:  # roles are resolved only during the run
        return ()


# Loads and notes.


def _load(table: Mapping[str, Any], bounds: Bounds) -> Change:
    check_names(table, ("at", "per_second"), "a load")
    rate = table.get("per_second")
    if rate != MAX and (isinstance(rate, bool) or not isinstance(rate, int | float) or not 0 <= rate <= MAX_LOAD):
        raise BadInput(
            f"'per_second' must be a number of operations per second, 0 for none, or \"{MAX}\", not {rate!r}"
        )
    return _start_time(table, bounds), Load(None if isinstance(rate, str) else rate)


def _note(table: Mapping[str, Any], bounds: Bounds) -> Change:
    check_names(table, ("at", "text"), "a note")
    if not isinstance(table.get("text"), str):
        raise BadInput("it has no 'text'")
    return _start_time(table, bounds), Note(table["text"])


def _start_time(table: Mapping[str, Any], bounds: Bounds) -> float:
    at_s = _time(table, "at")
    if at_s >= bounds.time_limit_s:
        raise BadInput(f"it comes at {at_s:g} s, but the main phase ends at {bounds.time_limit_s:g} s (--time-limit)")
    return at_s


# Operations.


def _operation(table: Mapping[str, Any], bounds: Bounds) -> Invocation:
    check_names(table, _OPERATION, "an operation")
    at_s = _start_time(table, bounds)
    f, key = table.get("f"), table.get("key")
    if not isinstance(f, str):
        raise BadInput("it has no 'f', like \"write\"")
    if key is not None and not isinstance(key, str):
        raise BadInput(f"'key' takes text, not {key!r}")
    invocation = Invocation(
        f=f,
        key=key,
        value=_value(table, f),
        read=_mode(table, f, bounds),
        time=round(at_s * NS),
        process=_process(table),
        node=table.get("node"),
        parts=_parts(table),
    )
    if invocation.node not in (None, *(nodes := bounds.topology.client_nodes if bounds.topology else bounds.nodes)):
        raise BadInput(f"'node' takes one of {', '.join(nodes)}, not {invocation.node!r}")
    if not bounds.owned(invocation):
        raise BadInput(f"no workload of this run has operations on {_describe_target(invocation)}")
    return invocation


def _parts(table: Mapping[str, Any]) -> tuple[Part, ...]:
    try:
        turns = msgspec.convert(table.get("turns", []), list[tuple[int, ...]])
        forms = msgspec.convert(table.get("forms", []), list[tuple[str, ...]])
    except msgspec.ValidationError:
        raise BadInput("'turns' takes lists of numbers, like [[1], [4, 5]], and 'forms' lists of names") from None
    return tuple(Part(*each) for each in zip_longest(turns, forms, fillvalue=()))


def _missing_value(tables: Sequence[Mapping[str, Any]], headings: Sequence[_Heading]) -> str:
    """Returns a warning about the first write without a value, or "".

    A file that raftstorm wrote gets no warning, because raftstorm records a delete that way."""
    for table, heading in zip(tables, headings, strict=True):
        if table["f"] in BLIND_WRITES and table.keys().isdisjoint(("value", "value_json")):
            reason = f"the {table['f']} has no 'value', so it sends null; if you mean that, add value_json = 'null'"
            return "" if _FORMAT_COMMENT.match(heading.file.text) else f"{heading.file}, at {heading}: {reason}."
    return ""


def _process(table: Mapping[str, Any]) -> int:
    process = table.get("process")
    if isinstance(process, bool) or not isinstance(process, int) or process < 0:
        raise BadInput("'process' takes a whole number, 0 or more")
    return process


def _mode(table: Mapping[str, Any], f: str, bounds: Bounds) -> str | None:
    mode = table.get("read")
    if mode is None:
        return bounds.read_mode if f in OBSERVING else None
    if mode not in READ_MODES:
        raise BadInput(f"'read' takes {', '.join(READ_MODES)}, not {mode!r}")
    return str(mode)


def _value(table: Mapping[str, Any], f: str) -> Any:
    """Reads an operation's `value` or `value_json`.

    TOML has no null, so values that contain one are written as JSON."""
    if "value" in table and "value_json" in table:
        raise BadInput("it takes either 'value' or 'value_json'")
    value = _json(table["value_json"]) if "value_json" in table else table.get("value")
    if not _is_json(value):
        raise BadInput("'value' has a date or a time, which a history cannot have")
    if f == "txn" and not _is_transaction(value):
        raise BadInput('the value of a txn takes steps, like [["append", "x", 1]]')
    return value


def _json(text: Any) -> Any:
    try:
        return msgspec.json.decode(text)
    except (msgspec.MsgspecError, TypeError, RecursionError) as error:
        raise BadInput(f"'value_json' takes JSON text, like '[null, 1]', not {text!r}") from error


def _is_json(value: Any) -> bool:
    if isinstance(value, list):
        return all(_is_json(item) for item in value)
    if isinstance(value, dict):
        return all(_is_json(item) for item in value.values())
    return value is None or isinstance(value, str | int | float)


def _is_transaction(value: Any) -> bool:
    return isinstance(value, list) and all(
        isinstance(step, list) and len(step) == 3 and isinstance(step[1], str) for step in value
    )


def _describe_target(invocation: Invocation) -> str:
    return f"the key {invocation.key!r}" if invocation.key is not None else f"what this {invocation.f} is about"


# The format version of schedule files. It is stored in an optional comment, so that it is no key of the schedule.


def format_comment() -> str:
    """Returns the comment that records a schedule's format version, without the leading `#`."""
    return f"A schedule of format {FORMAT}, written by raftstorm {version('raftstorm')}"


def check_format(file: TomlFile) -> None:
    """Raises BadInput for a schedule that only a newer version can read."""
    found = _FORMAT_COMMENT.match(file.text)
    if found and (reason := unsupported_format(str(file), int(found["number"]), FORMAT, found["writer"])):
        raise BadInput(reason)
