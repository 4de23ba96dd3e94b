"""Writes a script as a TOML schedule file."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

import msgspec

from raftstorm.checkers.faults.crash_points import LINUX, LINUX_ANY_BYTE, POSIX, SEMANTICS
from raftstorm.checkers.units import NS
from raftstorm.harness.nemesis.commands import Load, Note
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.nemesis.power import cuts_power
from raftstorm.harness.nemesis.program import Span, Until
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.schedules.reading import format_comment
from raftstorm.harness.schedules.script import MAX, Script, Timetable


def write_script(script: Script, *, head: Iterable[str] = ()) -> str:
    """Returns the script as TOML, with the lines of `head` as a leading comment."""
    return _write(script.timetable, script.operations, head)


def _write(timetable: Timetable, operations: Iterable[Invocation], head: Iterable[str]) -> str:
    parts = [f"# {_one_line(line)}\n" for line in (*head, format_comment())]
    parts += ["\n" + "".join(_fault_lines(span)) for span in timetable.spans]
    parts += ["\n" + "".join(_change_lines(*change)) for change in timetable.changes]
    parts += ["\n" + "".join(_operation_lines(operation)) for operation in operations]
    return "".join(parts)


def write_with_repeats(script: Script, *, head: Iterable[str] = ()) -> str:
    """Like `write_script`, but gives a count if the script ends by playing the same period several times."""
    spans = [replace(span, fault=replace(span.fault, id="any")) for span in script.spans]
    changes = script.timetable.changes
    for second in range(1, len(spans)):  # the positions at which the first two rounds may begin
        for first in range(second):
            times, rest = divmod(len(spans) - first, second - first)
            length_s = round(spans[second].at_s - spans[first].at_s, 9)
            if rest or spans[first].fault != spans[second].fault:
                continue
            at_s = min([spans[first].at_s, *(time_s for time_s, _ in changes)])
            once = Timetable(spans[:second], changes[: len(changes) // times])
            if once.with_repeats(at_s, length_s, times) == (spans, changes):
                repeat = f"[[repeat]]\nat = {at_s}\nfor = {length_s}\ntimes = {times}\n"
                return f"{_write(once, script.operations, head)}\n{repeat}"
    return write_script(script, head=head)


def _fault_lines(span: Span) -> Iterator[str]:
    fault = span.fault
    yield "[[fault]]" + (f"  # {_one_line(fault.note)}" if fault.note else "") + "\n"
    if span.episode:
        yield f"episode = {toml(span.episode)}\n"
    yield f"at = {seconds_text(round(span.at_s * NS))}\n"
    yield f"until = {seconds_text(round(span.until_s * NS))}\n"
    yield f"kind = {toml(fault.kind)}\n"
    if fault.variant is not None:
        yield f"variant = {toml(fault.variant)}\n"
    if cuts_power(fault.kind, fault.exact):
        lenient = LINUX_ANY_BYTE if fault.any_byte else LINUX
        yield f"{SEMANTICS} = {toml(POSIX if fault.strict else lenient)}\n"
    for name, value in (fault.exact or {}).items():
        is_steps = name == STEPS and isinstance(value, list) and all(isinstance(step, dict) for step in value)
        yield f"{name} = {_step_list(value) if is_steps else toml(value)}\n"
    for name, condition in (("begin_when", span.begin_when), ("end_when", span.end_when)):
        if condition is not None:
            yield f"{name} = {_condition_table(condition)}\n"


def _condition_table(condition: Until) -> str:
    names = ("new_leader", "all_nodes", "fired", "writes", "served_share")
    given = {name: value for name in names if (value := getattr(condition, name))}
    if condition.timeout_s is not None:
        given["timeout"] = condition.timeout_s
    return "{" + ", ".join(f"{name} = {toml(value)}" for name, value in given.items()) + "}"


def _step_list(steps: Iterable[Mapping[str, Any]]) -> str:
    """Formats the steps of a trigger, one per line."""
    tables = (", ".join(f"{name} = {toml(value)}" for name, value in step.items()) for step in steps)
    return "[\n" + "".join(f"  {{{table}}},\n" for table in tables) + "]"


def _change_lines(at_s: float, command: Load | Note) -> Iterator[str]:
    yield "[[load]]\n" if isinstance(command, Load) else "[[note]]\n"
    yield f"at = {seconds_text(round(at_s * NS))}\n"
    if isinstance(command, Note):
        yield f"text = {toml(command.text)}\n"
    else:
        yield f"per_second = {toml(MAX if command.per_second is None else command.per_second)}\n"


def _operation_lines(operation: Invocation) -> Iterator[str]:
    yield "[[operation]]\n"
    yield f"at = {seconds_text(operation.time)}\n"
    yield f"process = {operation.process}\n"
    yield f"f = {toml(operation.f)}\n"
    if operation.key is not None:
        yield f"key = {toml(operation.key)}\n"
    if operation.value is not None:
        yield _value_line(operation.value)
    if operation.read is not None:
        yield f"read = {toml(operation.read)}\n"
    if operation.node is not None:
        yield f"node = {toml(operation.node)}\n"
    if operation.parts:
        yield f"turns = {toml([part.turns for part in operation.parts])}\n"
    if any(part.forms for part in operation.parts):
        yield f"forms = {toml([part.forms for part in operation.parts])}\n"


def _value_line(value: Any) -> str:
    if _holds_null(value):
        return f"value_json = {toml(msgspec.json.encode(value).decode())}\n"
    return f"value = {toml(value)}\n"


def _holds_null(value: Any) -> bool:
    if isinstance(value, list | tuple):
        return any(_holds_null(item) for item in value)
    if isinstance(value, Mapping):
        return any(_holds_null(item) for item in value.values())
    return value is None


def seconds_text(nanoseconds: int) -> str:
    """Formats a time as seconds, such as "12.5", precisely enough to be parsed back to the same nanosecond."""
    text = f"{nanoseconds // NS}.{nanoseconds % NS:09}".rstrip("0")
    return f"{text}0" if text.endswith(".") else text


def toml(value: Any) -> str:
    """Formats a value as inline TOML. It must not contain None."""
    # Inline TOML is JSON with = for its colons, and with DEL escaped. A TOML library lays values out differently,
    # and stored fingerprints hash this text.
    text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(", ", " = "), default=dict)
    return text.replace("\x7f", "\\u007f")


def _one_line(text: str) -> str:
    return "".join(character if character.isprintable() else "?" for character in text)
