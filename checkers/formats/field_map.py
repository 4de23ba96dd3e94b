"""The mapping from a file's field names and values to their meanings. It is printed, and --map overrides it:

    process=proc           the field `proc` holds the process; `Input.Key` is a member of a field, and `3` a CSV column
    key=table,key=id       the key has several parts
    type.ok=Finish         the value `Finish` means ok; any field's value may be null, as in `value.null=MISSING`
    get:error.absent=no *  the same for one operation, and for all values that match a pattern
    cas:fail=won=no        a cas had no effect if the field `won` is `no`; `info` makes it indeterminate
    ignore=shard           the field `shard` does not affect the verdict
    unit=ms                one of the SETTINGS

A *role* is what a field holds, such as `process` or `status`. A *spelling* is a value as normalized text. A *scope* is
a role, or `operation:role` for one kind of operation. The role `f` is the operation's name.

The file has three parts: the names that are recognized without --map, the values that are, and `FieldMap` itself.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Any, Final, NamedTuple, TypeAlias

from raftstorm.checkers.errors import BadOption, suggest
from raftstorm.checkers.formats.table import Table
from raftstorm.checkers.formats.timestamps import UNITS_NS

MapOption: TypeAlias = str | Mapping[str, str | Sequence[str]]
"""The text of --map, or the same entries as a dictionary."""

# The names of fields

_CLOCK: Final = "(?:time|timestamp|at|ts)?(?:[num]?s)?"
ROLES: Final = {
    "process": "(?:process|client|thread|worker)(?:id)?",
    "type": "type",
    "f": "f|op|operation|function|method|input(?:op|type)",
    "key": "(?:input)?key",
    "value": "value|val",
    "input": "input(?:value)?|args?|argument",
    "output": "output(?:value)?|result|response",
    "expected": "expected|old",
    "new": "new",
    "actual": "actual",
    "status": "status|outcome",
    "success": "(?:output)?(?:ok|success|succeeded|swapped|applied)",
    "unknown": "outputunknown",
    "error": "(?:output)?err(?:or)?",
    "index": "index",
    "time": "(?:time|timestamp|ts)(?:[num]?s)?|t[num]s",
    "start": f"(?:start|started|begin|call|invoke|invoked){_CLOCK}",
    "end": f"(?:end|ended|finish|finished|return|returned|complete|completed){_CLOCK}",
    "duration": "(?!)",  # never by default: it may have another unit, or measure only part of an operation
    "read": "read",
    "final": "final",
    "offset": "(?:output)?offset",
    "rewind": "seektobeginning",
}
"""The field names that have each role by default, ignoring case and punctuation."""


def normal_name(name: str) -> str:
    """Returns a field's name in snake case: startNs, START_NS and "Start (ns)" are all start_ns."""
    # Split between a small letter and a capital. The last lookbehind keeps a unit whole, as in "start_mS".
    words = re.findall(r"[^\W_]+", re.sub(r"(?<=[a-z])(?=[A-Z])(?<![\W_][num])", "_", name))
    return "_".join(words).casefold().replace("\N{GREEK SMALL LETTER MU}", "u")


def bare_name(name: str) -> str:
    """Returns a field's name without case and punctuation: Client_ID is clientid."""
    return normal_name(name).replace("_", "")


@lru_cache(maxsize=1024)
def _role_of_whole_name(name: str) -> str | None:
    letters = bare_name(name)
    return next((role for role, pattern in ROLES.items() if re.fullmatch(pattern, letters)), None)


def role_of(name: str) -> str | None:
    """Returns the role that a field has by default.

    A member such as `req.key` has the role of its last part, unless it contradicts the parent, as in `output.key`."""
    if role := _role_of_whole_name(name):
        return role
    parent, _, member = name.rpartition(".")
    outer_role = _role_of_whole_name(parent.partition(".")[0])
    member_role = _role_of_whole_name(member)
    match member_role:
        case "value" if outer_role in ("input", "output"):
            return outer_role
        case "f" | "type" | "key" | "expected" | "new" if outer_role != "output":
            return member_role
        case "status" | "success" | "error" | "offset" if outer_role != "input":
            return member_role
        case "process" | "start" | "end" if outer_role is None:
            return member_role
    return None


def _precedence(name: str) -> int:
    """Ranks the fields that suggest one role: its exact name wins, then a synonym, then a member such as `req.key`."""
    if bare_name(name) in ROLES:
        return 0
    return 1 if _role_of_whole_name(name) else 2


def is_within(name: str, parent: str) -> bool:
    """Returns True if a field is `parent` or a member of it, as `req.key` is of `req`."""
    return name == parent or name.startswith(f"{parent}.")


def is_log_key_part(name: str) -> bool:
    """Returns True if a field belongs to the key by default in the history of a log, such as Kafka."""
    return bare_name(name) in ("topic", "partition")


# The values of fields

OUTCOMES: Final = {
    **dict.fromkeys(("ok", "success"), "ok"),
    **dict.fromkeys(("fail", "failed"), "fail"),
    **dict.fromkeys(("info", "unknown", "timeout", "error"), "info"),
}
FLAGS: Final = {
    **dict.fromkeys(("true", "t", "yes", "y", "1"), "true"),
    **dict.fromkeys(("false", "f", "no", "n", "0"), "false"),
}
READ_MODES: Final = ("linearizable", "lease", "sequential", "stale", "eventual")
VOCABULARY: Final[Mapping[str, Mapping[str, str]]] = {
    "type": {"invoke": "invoke", **OUTCOMES},
    "status": OUTCOMES,
    "success": {**FLAGS, "unknown": "unknown"},
    **dict.fromkeys(("unknown", "final", "rewind"), FLAGS),
    "read": {mode: mode for mode in READ_MODES},
}
"""For each role with a fixed set of meanings, the meaning of each spelling that is recognized."""
OPERATIONS: Final = {"set": "put", "del": "delete"}
OUTCOME_CARRIERS: Final = ("error", "output", "value")
"""The roles with free values, of which some may be declared to stand for an outcome."""
SETTINGS: Final = {"unit": (*UNITS_NS,), "round": ("none", "down"), "ties": ("lines", "reversed")}
"""The unit of time fields whose names have none; how durations were rounded; the order of rows with equal times."""
_LIKELY_MEANINGS: Final = {
    "invoke": re.compile(r"start(ed)?|begin|call|invo\w+|req(uest)?|sen[dt]"),
    "ok": re.compile(
        r"ok(ay)?|succe\w+|finish(ed)?|end|ret(urn)?|completed?|done|resp(onse)?|reply|recv|ack|commit(ted)?|true|20[014]"
    ),
    "info": re.compile(r".*(time.?.?out|deadline).*|indeterminate|unknown|unavailable|info|err(or)?|50[0-4]|408"),
    "fail": re.compile(r"fail(ed|ure)?|.*(refused|rejected|conflict).*|abort(ed)?|409|412"),
    "absent": re.compile(r".*(not.?found|no.?(such.?)?key|not.?exist).*|[<(]?(nil|null|none)[>)]?|miss(ing)?|404"),
}


def spelling(value: Any) -> str:
    """Returns the form in which values are compared with a mapping: True, "TRUE" and :true are all the same."""
    value = int(value) if isinstance(value, float) and value.is_integer() else value
    # The pattern removes the colon of a keyword, and the ".0" after a single digit.
    return "" if value is None else re.sub(r"^:|(?<=^\d)\.0$", "", " ".join(str(value).lower().split()))


def spellings(table: Table, name: str | None) -> set[str]:
    """Returns the distinct spellings of a field's values."""
    return {*map(spelling, {*table.hashable(name)})} if name in table.columns else set()


def likely_meaning(text: str) -> str | None:
    """Returns what a word or a message usually means: invoke, ok, info, fail or absent."""
    return next((meaning for meaning, pattern in _LIKELY_MEANINGS.items() if pattern.fullmatch(text[:300])), None)


def _valid_meanings(role: str) -> list[str]:
    vocabulary = OUTCOMES if role in OUTCOME_CARRIERS else VOCABULARY.get(role, {})
    meanings = list(dict.fromkeys(vocabulary.values()))
    if role in ("status", "success", *OUTCOME_CARRIERS):
        meanings.append("absent")
    return [*meanings, "null"]


def matches_pattern(pattern: str, text: str) -> bool:
    """Matches a pattern in which only * is special."""
    return fnmatchcase(text, re.sub(r"[?[]", r"[\g<0>]", pattern))


def _is_wildcard(pattern: str, meaning: str) -> bool:
    """A pattern without any letter or digit, such as a lone *, is a wildcard only if it means ok."""
    if "*" not in pattern:
        return False
    return meaning == "ok" or re.search(r"\w", pattern) is not None


# The mapping


def role_of_scope(scope: str) -> str:
    return scope.rpartition(":")[2]


class Mark(NamedTuple):
    """An entry such as `cas:fail=won=no`: an operation named `f` has the `outcome` if its field `name` is `text`."""

    f: str
    outcome: str
    name: str
    text: str


@dataclass
class FieldMap:
    fields: dict[str, str] = field(default_factory=dict)
    """Role -> the name of its field."""
    values: dict[str, dict[str, str]] = field(default_factory=dict)
    """Role, or operation:role -> spelling -> meaning."""
    ignored: list[str] = field(default_factory=list)
    marks: list[Mark] = field(default_factory=list)
    more_keys: list[str] = field(default_factory=list)
    """The further fields of a key with several parts."""
    settings: dict[str, str] = field(default_factory=dict)
    exact_operations: bool = False
    """True if operations keep their names. Otherwise READ is read, and SET is put."""

    @classmethod
    def parse(cls, option: MapOption | None) -> FieldMap:
        """Parses the --map option. Raises BadOption."""
        mapping = cls()
        for left, right in _split_entries(option or {}):
            mapping.add(left.strip(), right.strip())
        return mapping

    def add(self, left: str, right: str) -> None:
        """Adds the entry left=right."""
        f, _, target = left.rpartition(":")
        if left == "ignore":
            _append_once(self.ignored, right)
        elif left in SETTINGS:  # unit=ms
            if right not in SETTINGS[left]:
                raise BadOption(f"--map {left} must be one of {', '.join(SETTINGS[left])}, not {right!r}.")
            self.settings[left] = right
        elif f and target in ("fail", "info"):  # cas:fail=won=no
            name, equals, text = right.partition("=")
            if not equals:
                raise BadOption(f"--map {left} takes a field and its value, as in {left}=rejected=true.")
            _append_once(self.marks, Mark(f, target, name, spelling(text)))
        elif "." in target:  # type.ok=Finish, or get:error.absent=no *
            scope, _, meaning = left.rpartition(".")
            self._add_value(scope, meaning, right)
        else:  # process=proc
            self._add_field(left, right)

    def _add_field(self, role: str, name: str) -> None:
        if role not in ROLES:
            raise _no_such_entry(role, role)
        if self.fields.get(role) in (None, name):
            self.fields[role] = name
        elif role == "key":
            _append_once(self.more_keys, name)
        else:
            raise BadOption(f"--map gives {role} two fields, {self.fields[role]!r} and {name!r}.")

    def _add_value(self, scope: str, meaning: str, value: str) -> None:
        role = role_of_scope(scope)
        if role not in ROLES or scope.endswith(":f"):
            raise _no_such_entry(scope, role)
        if role != "f" and meaning not in _valid_meanings(role):
            raise BadOption(f"--map: {role} has no value {meaning!r}: {suggest(meaning, _valid_meanings(role))}")
        meanings = self.values.setdefault(scope, {})
        if meanings.setdefault(spelling(value), meaning) != meaning:
            raise BadOption(f"--map gives the {role} {value!r} two meanings.")

    def entries(self) -> dict[str, list[str]]:
        """Returns the mapping as --json shows it. `parse` accepts it."""
        entries: dict[str, list[str]] = {}
        for role in ROLES:
            if role in self.fields:
                entries[role] = self.key_fields if role == "key" else [self.fields[role]]
            for scope in self.scopes(role):
                for text, meaning in self.values[scope].items():
                    entries.setdefault(f"{scope}.{meaning}", []).append(text)
        for mark in self.marks:
            entries.setdefault(f"{mark.f}:{mark.outcome}", []).append(f"{mark.name}={mark.text}")
        entries |= {name: [value] for name, value in self.settings.items()}
        if self.ignored:
            entries["ignore"] = list(self.ignored)
        return entries

    def scopes(self, role: str) -> list[str]:
        """Returns the scopes in which entries translate a role's values, such as ["error", "get:error"]."""
        return [scope for scope in self.values if role_of_scope(scope) == role]

    @property
    def key_fields(self) -> list[str]:
        return [self.fields["key"], *self.more_keys] if "key" in self.fields else []

    @property
    def names(self) -> list[str]:
        """The fields that are used or ignored."""
        return [*self.fields.values(), *self.more_keys, *self.ignored, *(mark.name for mark in self.marks)]

    @property
    def has_rows(self) -> bool:
        """True if each record is a whole operation."""
        return "start" in self.fields or "duration" in self.fields

    def option(self, *more: str) -> str:
        """Returns the --map option for this mapping and further entries, quoted for a shell."""
        entries = [f"{left}={right}" for left, values in self.entries().items() for right in values]
        return f"--map {shlex.quote(','.join(dict.fromkeys([*entries, *more])))}"

    def extended(self, entries: Iterable[str]) -> FieldMap:
        """Returns a copy with further entries, such as process=p."""
        copy = deepcopy(self)
        for entry in entries:
            copy.add(*entry.split("=", 1))
        return copy

    def unused(self, names: Iterable[str]) -> list[str]:
        """Returns the fields that the mapping names neither directly nor through a parent, as `req` for `req.key`."""
        used = self.names
        return [name for name in names if not any(is_within(name, used_name) for used_name in used)]

    def completed(self, names: Iterable[str]) -> FieldMap:
        """Returns a copy in which the remaining roles have the fields that are named after them."""
        free = self.unused(names)
        fields = dict(self.fields)
        for name in sorted(free, key=_precedence):
            if role := role_of(name):
                fields.setdefault(role, name)
        return replace(deepcopy(self), fields=fields)

    def meaning(self, role: str, text: str, f: str | None = None) -> str | None:
        """Returns the meaning that the entries give to a spelling, on operations named f.

        Entries for f take precedence over general ones, and within each scope an exact entry over a pattern."""
        for scope in (f"{f}:{role}", role):
            meanings = self.values.get(scope, {})
            if text in meanings:
                return meanings[text]
            for pattern, meaning in meanings.items():
                if _is_wildcard(pattern, meaning) and matches_pattern(pattern, text):
                    return meaning
        return None

    def operation_name(self, text: str) -> str:
        name = text.strip().removeprefix(":")
        if self.exact_operations:
            return name
        name = name.lower() if name.isupper() or name.istitle() else name
        return OPERATIONS.get(name, name)

    def unit_ns(self, role: str) -> int | None:
        """Returns the unit that the name of a time field ends with, or else the one that the user gave."""
        match = re.search(r"([num]s|(?<=_)s)$", normal_name(self.fields.get(role, "")))
        return UNITS_NS.get(match[1] if match else self.settings.get("unit", ""))


def _split_entries(option: MapOption) -> Iterator[tuple[str, str]]:
    """Yields the left and the right side of each entry."""
    if isinstance(option, str):
        for entry in filter(str.strip, option.split(",")):
            left, equals, right = entry.partition("=")
            if not equals:
                raise BadOption(f"--map takes entries such as process=proc or type.ok=Finish, not {entry!r}.")
            yield left, right
    else:
        for left, one_or_many in option.items():
            values = one_or_many if isinstance(one_or_many, list | tuple) else [one_or_many]
            yield from ((left, str(value)) for value in values)


def _append_once(items: list[Any], item: Any) -> None:
    if item not in items:
        items.append(item)


def _no_such_entry(name: str, role: str) -> BadOption:
    return BadOption(f"--map has no entry named {name!r}: {suggest(role, (*ROLES, 'ignore', *SETTINGS))}")
