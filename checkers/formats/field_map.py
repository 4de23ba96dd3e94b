"""The mapping from a file's field names and values to their meanings. It is printed, and --map overrides it:

    process=proc           the field `proc` holds the process; `Input.Key` is a member of a field, and `3` a CSV column
    key=table,key=id       the key has several parts
    type.ok=Finish         the value `Finish` means ok; any field's value may be null, as in `value.null=MISSING`
    get:error.absent=no *  the same for one operation, and for all values that match a pattern
    cas:fail=won=no        a cas had no effect if the field `won` is `no`; `info` makes it indeterminate
    ignore=shard           the field `shard` does not affect the verdict
    unit=ms                one of the SETTINGS

A *role* is what a field holds, such as `process` or `status`. A *spelling* is a value as normalized text. A *scope* is
a role, or `operation:role` for one kind of operation. In an entry, `ours` is the left side and `theirs` the right.

This module has all the names and values that are recognized without --map. No decoder interprets a field itself.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Any, Final, NamedTuple, TypeAlias

from raftstorm.checkers.errors import BadOption, suggest
from raftstorm.checkers.formats.table import Table, short_repr
from raftstorm.checkers.formats.timestamps import UNITS_NS
from raftstorm.checkers.history import HistoryError

MapOption: TypeAlias = str | Mapping[str, str | Sequence[str]]
"""The text of --map, or the same entries as a dictionary."""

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
        if isinstance(option, str):
            entries = [entry.partition("=") for entry in option.split(",") if entry.strip()]
        else:
            lists = {name: each if isinstance(each, list | tuple) else [each] for name, each in (option or {}).items()}
            entries = [(name, "=", str(each)) for name, values in lists.items() for each in values]
        parsed = cls()
        for ours, equals, theirs in entries:
            if not equals:
                raise BadOption(f"--map takes entries such as process=proc or type.ok=Finish, not {ours!r}.")
            parsed.add(ours.strip(), theirs.strip())
        return parsed

    def add(self, ours: str, theirs: str) -> None:
        f, _, last = ours.rpartition(":")
        if ours == "ignore":
            _append_once(self.ignored, theirs)
        elif ours in SETTINGS:
            if theirs not in SETTINGS[ours]:
                raise BadOption(f"--map {ours} must be one of {', '.join(SETTINGS[ours])}, not {theirs!r}.")
            self.settings[ours] = theirs
        elif f and last in ("fail", "info"):
            name, equals, text = theirs.partition("=")
            if not equals:
                raise BadOption(f"--map {ours} takes a field and its value, as in {ours}=rejected=true.")
            _append_once(self.marks, Mark(f, last, name, spelling(text)))
        elif "." in last:
            scope, _, meaning = ours.rpartition(".")
            self._add_value(scope, meaning, theirs)
        else:
            self._add_field(ours, theirs)

    def _add_field(self, role: str, name: str) -> None:
        if role not in ROLES:
            raise _no_such_entry(role, role)
        if self.fields.setdefault(role, name) != name:
            if role != "key":
                raise BadOption(f"--map gives {role} two fields, {self.fields[role]!r} and {name!r}.")
            _append_once(self.more_keys, name)

    def _add_value(self, scope: str, meaning: str, theirs: str) -> None:
        role = _role_of_scope(scope)
        if role not in ROLES or (role == "f" and scope != role):
            raise _no_such_entry(scope, role)
        vocabulary = OUTCOMES if role in OUTCOME_CARRIERS else VOCABULARY.get(role, {})
        meanings = list(dict.fromkeys(vocabulary.values()))
        meanings += ["absent", "null"] if role in ("status", "success", *OUTCOME_CARRIERS) else ["null"]
        if role != "f" and meaning not in meanings:
            raise BadOption(f"--map: {role} has no value {meaning!r}: {suggest(meaning, meanings)}")
        if self.values.setdefault(scope, {}).setdefault(spelling(theirs), meaning) != meaning:
            raise BadOption(f"--map gives the {role} {theirs!r} two meanings.")

    def marked(self, table: Table) -> list[str | None]:
        """Returns the outcome that the marks give to each record. Of several, fail prevails."""
        outcomes: list[str | None] = [None] * len(table.lines)
        kinds = self.column(table, "f")
        for mark in sorted(self.marks, key=lambda mark: mark.outcome == "fail"):
            values = self._with_invocations(table, table.hashable(mark.name))
            matching = {each for each in {*values} if _matches(mark.text, spelling(each))}
            for row, (f, value) in enumerate(zip(kinds, values, strict=True)):
                if f == mark.f and value in matching:
                    outcomes[row] = mark.outcome
        return outcomes

    def _with_invocations(self, table: Table, values: list[Any]) -> list[Any]:
        """Gives each completion without a value that of its invocation. Modifies `values`, and returns it."""
        invoked: dict[Any, Any] = {}
        processes = table.hashable(self.fields.get("process"))
        for row, type_ in enumerate(self.column(table, "type")):
            if type_ == "invoke":
                invoked[processes[row]] = values[row]
            elif values[row] is None:
                values[row] = invoked.get(processes[row])
        return values

    def entries(self) -> dict[str, list[str]]:
        """Returns the mapping as --json shows it. `parse` accepts it."""
        entries: dict[str, list[str]] = {}
        for role in ROLES:
            if role in self.fields:
                entries[role] = self.key_fields if role == "key" else [self.fields[role]]
            for scope in self._scopes(role):
                for text, meaning in self.values[scope].items():
                    entries.setdefault(f"{scope}.{meaning}", []).append(text)
        for mark in self.marks:
            entries.setdefault(f"{mark.f}:{mark.outcome}", []).append(f"{mark.name}={mark.text}")
        entries |= {name: [value] for name, value in self.settings.items()}
        return entries | ({"ignore": [*self.ignored]} if self.ignored else {})

    def _scopes(self, role: str) -> list[str]:
        return [scope for scope in self.values if _role_of_scope(scope) == role]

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
        entries = [f"{ours}={theirs}" for ours, each in self.entries().items() for theirs in each]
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
        return [name for name in names if not any(f"{name}.".startswith(f"{each}.") for each in used)]

    def completed(self, names: Iterable[str]) -> FieldMap:
        """Returns a copy in which the remaining roles have the fields that are named after them."""
        free = self.unused(names)
        fields = dict(self.fields)
        for name in sorted(free, key=_precedence):
            if role := role_of(name):
                fields.setdefault(role, name)
        return replace(deepcopy(self), fields=fields)

    def meaning(self, role: str, text: str, f: str | None = None) -> str | None:
        """Returns the meaning that the entries give to a spelling, on operations named f."""
        for meanings in (self.values.get(f"{f}:{role}", {}), self.values.get(role, {})):
            if text in meanings:
                return meanings[text]
            for pattern, meaning in meanings.items():
                # A pattern without any letter or digit, such as a lone *, is a wildcard only if it means ok.
                if "*" in pattern and (meaning == "ok" or re.search(r"\w", pattern)) and _matches(pattern, text):
                    return meaning
        return None

    def declared(self, table: Table, role: str) -> list[str | None]:
        """Returns the meaning that the entries give to each value of a role, or an empty list if there are none."""
        if not (scopes := self._scopes(role)):
            return []
        column = table.hashable(self.fields[role])
        if scopes == [role]:
            by_value = {value: self.meaning(role, spelling(value)) for value in set(column)}
            return [by_value[value] for value in column]
        pairs = list(zip(self.column(table, "f"), column, strict=True))
        by_pair = {(f, value): self.meaning(role, spelling(value), f) for f, value in set(pairs)}
        return [by_pair[pair] for pair in pairs]

    def column(self, table: Table, role: str) -> list[Any]:
        """Returns the meanings of a role's values, and adds the spellings that it translated to this mapping.

        Raises HistoryError for a value that has no meaning."""
        if role not in self.fields or (role != "f" and role not in VOCABULARY):
            return self._free_column(table, role)
        column = table.hashable(self.fields[role])
        if self._scopes(role) in ([], [role]):  # no meaning depends on the operation
            meanings = {value: self._translate(table, role, value) for value in dict.fromkeys(column)}
            return [meanings[value] for value in column]
        rows = list(zip(column, self.declared(table, role), strict=True))
        undeclared = dict.fromkeys(value for value, declared in rows if not declared)
        meanings = {value: self._translate(table, role, value) for value in undeclared}
        return [None if declared == "null" else declared or meanings[value] for value, declared in rows]

    def _translate(self, table: Table, role: str, value: Any) -> str | None:
        """Returns the meaning of one value, and records it in this mapping if it is spelled differently."""
        text = spelling(value)
        meaning = self.meaning(role, text) or VOCABULARY.get(role, {}).get(text)
        if meaning is None and role == "f" and isinstance(value, str):
            meaning = self.operation_name(value)
        if meaning is not None and meaning.lower() != text:
            self.values.setdefault(role, {})[text] = meaning
        elif meaning is None and text:
            line = table.lines[table.hashable(self.fields[role]).index(value)]
            raise HistoryError(line, f"{self.fields[role]!r} has the unrecognized value {short_repr(value)}")
        return None if meaning == "null" else meaning

    def _free_column(self, table: Table, role: str) -> list[Any]:
        """Returns the values of a role without a vocabulary. A value that --map gives a meaning becomes None,
        except for an error that means fail or info, and any other value that means ok."""
        column = table.joined(self.key_fields) if role == "key" else table.values(self.fields.get(role))
        kept = (None, "fail", "info") if role == "error" else (None, "ok")
        if declared := self.declared(table, role):
            return [value if meaning in kept else None for value, meaning in zip(column, declared, strict=True)]
        return column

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


def _precedence(name: str) -> int:
    """Ranks the fields that suggest one role: its exact name wins, then a synonym, then a member such as `req.key`."""
    if _letters(name) in ROLES:
        return 0
    return 1 if _own_role(name) else 2


def _role_of_scope(scope: str) -> str:
    return scope.rpartition(":")[2]


def _append_once(items: list[Any], item: Any) -> None:
    if item not in items:
        items.append(item)


def _no_such_entry(name: str, role: str) -> BadOption:
    return BadOption(f"--map has no entry named {name!r}: {suggest(role, (*ROLES, 'ignore', *SETTINGS))}")


def spelling(value: Any) -> str:
    """Returns the form in which values are compared with a mapping: True, "TRUE" and :true are all the same."""
    value = int(value) if isinstance(value, float) and value.is_integer() else value
    # The pattern removes the colon of a keyword, and the ".0" after a single digit.
    return "" if value is None else re.sub(r"^:|(?<=^\d)\.0$", "", " ".join(str(value).lower().split()))


def _matches(pattern: str, text: str) -> bool:
    """Matches a pattern in which only * is special."""
    return fnmatchcase(text, re.sub(r"[?[]", r"[\g<0>]", pattern))


def likely_meaning(text: str) -> str | None:
    """Returns what a word or a message usually means: invoke, ok, info, fail or absent."""
    return next((meaning for meaning, pattern in _LIKELY_MEANINGS.items() if pattern.fullmatch(text[:300])), None)


def role_of(name: str) -> str | None:
    """Returns the role that a field has by default.

    A member such as `req.key` has the role of its last part, unless it contradicts the parent, as in `output.key`."""
    parent, _, member = name.rpartition(".")
    if (role := _own_role(name)) or not parent:
        return role
    role = _own_role(member)
    side = _own_role(parent.partition(".")[0])  # the role of the outermost parent, such as "input" or "output"
    if role == "value":
        return side if side in ("input", "output") else None
    if role in ("f", "type", "key", "expected", "new"):
        return None if side == "output" else role
    if role in ("status", "success", "error", "offset"):
        return None if side == "input" else role
    return role if role in ("process", "start", "end") and side is None else None


@lru_cache(maxsize=1024)
def _own_role(name: str) -> str | None:
    letters = _letters(name)
    return next((role for role, pattern in ROLES.items() if re.fullmatch(pattern, letters)), None)


def normal_name(name: str) -> str:
    """Returns a field's name in snake case: startNs, START_NS and "Start (ns)" are all start_ns."""
    words = re.findall(r"[^\W_]+", re.sub(r"(?<=[a-z])(?=[A-Z])(?<![\W_][num])", "_", name))
    return "_".join(words).casefold().replace("\N{GREEK SMALL LETTER MU}", "u")


def _letters(name: str) -> str:
    return normal_name(name).replace("_", "")


def infer_map(table: Table, given: FieldMap) -> FieldMap:
    """Completes the user's mapping for a table.

    Raises BadOption if the user's mapping does not fit the table."""
    for name in given.names:
        if not any(f"{each}.".startswith(f"{name}.") for each in table.columns):
            raise BadOption(f"--map: the operations have no field {name!r}: {suggest(name, table.columns)}")
    mapping = given.completed(table.columns)
    fields = mapping.fields
    types = {mapping.values.get("type", {}).get(text, text) for text in spellings(table, fields.get("type"))}
    has_rows = mapping.has_rows and "invoke" not in types  # a file with invocations has one record per event
    inapplicable_roles = ("time", "index") if has_rows else ("start", "end", "duration")
    for role in inapplicable_roles:
        if role in given.fields:
            raise BadOption(
                f"--map {role} does not apply to a file with one record per {'operation' if has_rows else 'event'}."
            )
        fields.pop(role, None)
    has_read_modes = not spellings(table, fields.get("read")).isdisjoint(READ_MODES)
    if not has_read_modes and "read" not in given.fields and "read" not in given.values:
        fields.pop("read", None)  # other tools use this name for other things
    _settle_ambiguous_names(table, given, fields, has_rows=has_rows)
    if "offset" in fields:
        _settle_log_fields(table, given, mapping)
    for role in map(_role_of_scope, given.values):
        if role not in fields:
            raise BadOption(f"--map translates values of {role}, but no field has that role: add {role}=FIELD.")
    if fields.keys() >= {"start", "end", "duration"}:
        raise BadOption("--map duration does not apply to a file with both start and end times.")
    _match_flag_synonyms(table, mapping)
    _reject_misspelled_outcomes(table, mapping)
    return mapping


def _settle_ambiguous_names(table: Table, given: FieldMap, fields: dict[str, str], *, has_rows: bool) -> None:
    """Assigns the roles that depend on other fields, by modifying `fields`.

    That concerns fields named `type`, `kind` or `result`, and a second field that looks like a status."""
    if has_rows and "f" not in fields and "type" in fields.keys() - given.fields.keys():
        fields["f"] = fields.pop("type")
    for name in given.unused(table.columns):
        if _letters(name) == "kind" and not spellings(table, name).isdisjoint(("read", "get", "write", "put", "set")):
            fields.setdefault("f", name)
        if role_of(name) == "status" and name != fields.get("status") and "status" not in given.fields | given.values:
            # Words such as "ok" and "timeout" make a better status than numeric codes.
            codes, words = (spellings(table, each) - {""} for each in (fields.get("status"), name))
            if words and words <= OUTCOMES.keys() and all(map(str.isdecimal, codes)):
                fields["status"] = name
        if _letters(name) == "result" and has_rows and fields.keys().isdisjoint(("type", "status")):
            # `result` is the status if it holds only outcomes, and another field holds the response.
            others = {role: each for role, each in fields.items() if each != name}
            if others.keys() & {"value", "output"} and spellings(table, name) <= OUTCOMES.keys():
                fields.clear()
                fields |= others | {"status": name}


def _settle_log_fields(table: Table, given: FieldMap, mapping: FieldMap) -> None:
    """Drops an inferred offset field unless the file is of a log. A log's default key is its topic and partition."""
    if "offset" not in given.fields and "poll" not in deepcopy(mapping).column(table, "f"):
        del mapping.fields["offset"]
    elif "key" not in mapping.fields:
        for name in mapping.unused(table.columns):
            if _letters(name) in ("topic", "partition"):
                mapping.add("key", name)


def _match_flag_synonyms(table: Table, mapping: FieldMap) -> None:
    """Applies an entry for the value 0 to a file that writes false instead, and so on for all flags."""
    for scope, text in absent_values(table, mapping):
        others = _unmapped_standard_values(table, mapping, scope)
        if synonyms := [each for each in others if text in FLAGS and FLAGS.get(each) == FLAGS[text]]:
            meanings = mapping.values[scope]
            meanings |= dict.fromkeys(synonyms, meanings.pop(text))


def _reject_misspelled_outcomes(table: Table, mapping: FieldMap) -> None:
    """Raises BadOption if an entry matches nothing, and may have been meant for a value with a default meaning."""
    for role, text in absent_values(table, mapping):
        if role not in ("type", "status", "success"):
            continue
        meaning = mapping.values[role][text]
        for other in _unmapped_standard_values(table, mapping, role):
            default = VOCABULARY[role][other]
            if default not in (meaning, "invoke", "ok", "true"):
                raise BadOption(
                    f"--map: {mapping.fields[role]!r} is never {text!r}, but it is {other!r}: add "
                    f"{role}.{meaning}={other} if you meant that value, or else {role}.{default}={other}."
                )


def _unmapped_standard_values(table: Table, mapping: FieldMap, scope: str) -> list[str]:
    """Returns the spellings in the file that have a default meaning, and no entry in this scope."""
    role = _role_of_scope(scope)
    standard = spellings(table, mapping.fields[role]) & VOCABULARY.get(role, {}).keys()
    return sorted(standard - mapping.values[scope].keys())


def absent_values(table: Table, mapping: FieldMap) -> list[tuple[str, str]]:
    """Returns the scope and spelling of each mapped value that never occurs."""
    found = {scope: spellings(table, mapping.fields[_role_of_scope(scope)]) for scope in mapping.values}
    return [
        (scope, text)
        for scope, meanings in mapping.values.items()
        for text in sorted(meanings.keys() - found[scope])
        if "*" not in text or not any(_matches(text, each) for each in found[scope])
    ]


def spellings(table: Table, name: str | None) -> set[str]:
    """Returns the distinct spellings of a field's values."""
    return {*map(spelling, {*table.hashable(name)})} if name in table.columns else set()
