"""Forms: the equivalent ways in which a client can perform an operation, and the choice among them.

A client declares *families* of forms. The first form of a family is its *plain* one. Every run has it, so that a family
always has a form, and so that a failure can be said to need some of the others.

A `FormChooser` has the forms of one run. A `Call` collects what one operation chose and sent. It reaches the client
through `CURRENT_CALL`, so that workloads need not know about forms.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import cached_property, partial
from string import digits
from typing import Any, Final, Self, overload
from zlib import crc32

from raftstorm.checkers.events import Request
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.client import Invocation, Part, is_read_only
from raftstorm.harness.plugins.declarations import members
from raftstorm.harness.plugins.generator import Rng
from raftstorm.harness.plugins.system import Indefinite, traits
from raftstorm.harness.world.random_streams import stream

PLAIN: Final = "plain"
"""In `--forms`, this selects nothing but the plain forms."""
UNSUPPORTED: Final = "unsupported"
OPERATIONS_PER_ROUND: Final = 1000
"""Each form should get a key within this many operations of a workload. A default run has at least twice as many."""
MIN_OPS_PER_KEY: Final = 10

Pins = Mapping[str, str]
"""The form that an operation must use, by family. Other families then use their plain forms."""


class Unsupported(Indefinite):
    """The server lacks something that this form needs. At the start of a run, that leaves the form out."""

    def __str__(self) -> str:
        return f"{UNSUPPORTED}: {super().__str__()}"


class Forms:
    """Declares a family of equivalent forms as a class attribute. Calling it on an instance returns one of them.

    `table` maps names to whatever the client needs, or is a list of names. The first is the plain form. With `per_key`,
    the call takes a key, and always returns the same form for it. If `alike(form)` has the same true result for several
    forms, half of their keys are instead updated through two of them in turn. `when(client, form)` says whether a
    form applies under the client's parameters. A subclass adds forms with `family = Base.family | {"name": form}`."""

    def __init__(
        self,
        table: Mapping[str, Any] | Iterable[str],
        *,
        per_key: bool = False,
        when: Callable[[Any, Any], bool] | None = None,
        alike: Callable[[Any], object] = lambda form: None,
    ) -> None:
        if isinstance(table, str) or not isinstance(table, Iterable) or not table:
            raise BadInput(f"Forms takes a dict of forms by name, or a list of names, not {table!r:.60}.")
        self.table: dict[str, Any] = dict(table) if isinstance(table, Mapping) else {name: name for name in table}
        self.alike = alike
        self.per_key, self.when = per_key, when
        for position, name in enumerate(self.table):
            if not isinstance(name, str) or not re.fullmatch(r"\w[\w.-]{,59}", name):
                raise BadInput(f"The name of a form has up to 60 letters, digits, dots and hyphens, not {name!r:.80}.")
            if name == PLAIN and position:
                raise BadInput(f"Only the first form of a family may be named {PLAIN!r}.")

    def __or__(self, more: Mapping[str, Any] | Iterable[str]) -> Forms:
        return Forms(self.table | Forms(more).table, per_key=self.per_key, when=self.when, alike=self.alike)

    def __set_name__(self, owner: type, name: str) -> None:
        self.name = name

    @overload
    def __get__(self, client: None, owner: type) -> Self: ...
    @overload
    def __get__(self, client: object, owner: type) -> Callable[..., Any]: ...
    def __get__(self, client: object, owner: type) -> Any:
        return self if client is None else partial(self._choose, client)

    def _choose(self, client: Any, key: str | None = None) -> Any:
        if self.per_key != (key is not None):
            raise TypeError(f"{self.name}() takes a key if, and only if, its Forms have per_key=True")
        return self.table[client._current_call.choose(self.name, None if key is None else str(key), self._alternatives)]

    @cached_property
    def _alternatives(self) -> dict[str, set[str]]:
        """For each form that may share a key with others, all forms that may do so with it."""
        kinds = {name: kind for name, form in self.table.items() if (kind := self.alike(form))}
        return {name: {other for other in kinds if kinds[other] == kinds[name]} for name in kinds}


def families_of(system: object) -> dict[str, Forms]:
    client = traits(system).client
    declared = members(client) if isinstance(client, type) else {}
    return {name: member for name, member in declared.items() if isinstance(member, Forms)}


def select_forms(system: Any, entries: Sequence[str] = ()) -> dict[str, list[str]]:
    """Returns the names that the entries of `--forms` leave in each family, the plain one first. Raises BadInput."""
    families = families_of(system)
    if not families:
        if entries:
            raise BadInput(f"--forms does not apply, because the client of {system.name} declares no forms.")
        return {}
    known = [name for family in families.values() for name in family.table]
    if repeated := [name for name in known if known.count(name) > 1 and name != PLAIN]:
        raise BadInput(f"Two families have a form named {repeated[0]!r}: rename one.")
    named = [entry for entry in entries if not entry.startswith("-")]
    wanted = _matching([entry for entry in named or ["*"] if entry != PLAIN], known)
    excluded = _matching(system.client.excluded_forms, known) - set(named)
    excluded |= _matching([entry[1:] for entry in entries if entry not in named], known)
    selected = {}
    for label, family in families.items():
        names = [name for name in _applicable(family, system.client, named) if name not in excluded]
        if not names:
            raise BadInput(f"Every form of {label} is left out: keep at least one.")
        selected[label] = [names[0], *(name for name in names[1:] if name in wanted)]
    return selected


def _applicable(family: Forms, client: type[Any], named: Sequence[str]) -> list[str]:
    names = [name for name, form in family.table.items() if family.when is None or family.when(client(), form)]
    if ruled_out := [name for name in named if name in family.table and name not in (*names, PLAIN)]:
        raise BadInput(f"The form {ruled_out[0]} does not apply with these parameters: remove it from --forms.")
    return names


def _matching(patterns: Iterable[str], known: list[str]) -> set[str]:
    found = set()
    for pattern in [patterns] if isinstance(patterns, str) else patterns:
        if not (matches := {name for name in known if fnmatchcase(name, str(pattern))}):
            raise plugins.unknown("form", str(pattern), known)
        found |= matches
    return found


def narrowed(entries: Sequence[str], names: Iterable[str]) -> list[str]:
    """Returns `--forms` for a run with only some of the forms. What was left out stays so, since it may be plain."""
    return [*(list(names) or [PLAIN]), *(entry for entry in entries if entry.startswith("-"))]


def ops_per_key(system: object, usual: int) -> int:
    """Shortens the life of keys, so that each form which lasts as long as its key is soon used."""
    sizes = [len(family.table) for family in families_of(system).values() if family.per_key]
    return min([usual, *(max(MIN_OPS_PER_KEY, OPERATIONS_PER_ROUND // size) for size in sizes)])


@dataclass
class FormChooser:
    """Chooses among the forms that one run uses."""

    names: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """By family, the plain form first."""
    seed: int = 0
    now: Callable[[], int] = lambda: 0
    pins: dict[int | str, Pins] = field(default_factory=dict)
    """For each process that is trying a particular form."""
    tested: set[str] = field(default_factory=set)
    """The forms that an operation of the history has used with success."""
    is_plain: bool = False
    """True if operations use plain forms, except those that a script names."""
    _of_key: dict[tuple[str, str], str] = field(default_factory=dict)
    shared_keys: dict[tuple[str, str], tuple[str, str]] = field(default_factory=dict)
    """By family and key, the two forms of each key that has been updated through a second one."""

    def of_key(self, family: str, key: str, pinned: str | None) -> str:
        """Numbered keys take all forms in turn. Each round has another order, so that families combine freely."""
        if (family, key) not in self._of_key:
            names, prefix = self.names[family], key.rstrip(digits)
            rounds, turn = divmod(int(key.removeprefix(prefix) or 0), len(names))
            order = stream(self.seed, f"forms {family} {prefix} {rounds}").sample(names, len(names))
            self._of_key.setdefault((family, key), pinned or order[turn])
        return self._of_key[family, key]

    def second_of_key(self, family: str, key: str, alike: Collection[str]) -> str:
        """Returns the form that alternates with a key's own. For half of the keys, it is that form itself."""
        own, number = self._of_key[family, key], crc32(f"{self.seed} {key}".encode()) >> 8
        others = [name for name in self.names[family] if name in alike and name != own] if number & 1 else ()
        return others[(number >> 1) % len(others)] if others else own


@dataclass(slots=True)
class Call:
    """What one operation has chosen and sent. The client's thread may still add to it after a timeout."""

    chooser: FormChooser
    number: int = 0
    pins: Pins | None = None
    invocation: Invocation | None = None
    takes_turns: bool = True
    part: int = 0
    families: dict[str, None] = field(default_factory=dict)
    forms: dict[str, None] = field(default_factory=dict)
    requests: list[Request] = field(default_factory=list)
    _rng: Rng | None = None
    _unsent_forms: tuple[str, ...] = ()

    def _scripted(self) -> Part:
        return next(iter(self.invocation.parts[self.part :] if self.invocation else ()), Part())

    def add_request(self, text: str) -> Request:
        """In a script, this waits for the request's turn. One that has no turn follows its predecessor at once."""
        if self.takes_turns and self.invocation and self.invocation.wait_for_turn:
            sent = sum(each.part == self.part for each in self.requests)
            self.invocation.wait_for_turn(next(iter(self._scripted().turns[sent:]), 0))
        self.requests.append(Request(self.chooser.now(), text, part=self.part, forms=self._unsent_forms))
        self._unsent_forms = ()
        return self.requests[-1]

    def choose(self, family: str, key: str | None, alternatives: Mapping[str, Collection[str]] | None = None) -> str:
        names = self.chooser.names[family]
        name = None if self.pins is None else self.pins.get(family, names[0])
        if name is None and self.chooser.is_plain:
            name = next((each for each in self._scripted().forms if each in names), names[0])
        if key is not None:
            name = self._for_key(family, key, name, alternatives or {})
        elif name is None:
            name = self._random(names) if len(names) > 1 else names[0]
        self.families[family] = self.forms[name] = None
        if name != names[0]:
            self._unsent_forms += (name,)
        return name

    def _for_key(self, family: str, key: str, named: str | None, alternatives: Mapping[str, Collection[str]]) -> str:
        """A key has at most two forms, unless a script names more. Either may be to blame for what a read returns,
        so every operation lists both, once the second has been used."""
        chooser, sent = self.chooser, self.invocation
        name = own = chooser.of_key(family, key, named)
        if named is not None:
            name = named if named in alternatives.get(own, ()) else own
        elif own in alternatives and sent is not None and not is_read_only(sent.f, sent.value, sent.read):
            name = self._random([own, chooser.second_of_key(family, key, alternatives[own])])
        if name != own:
            chooser.shared_keys[family, key] = own, name
        self.forms.update(dict.fromkeys(chooser.shared_keys.get((family, key), ())))
        return name

    def _random(self, names: Sequence[str]) -> str:
        self._rng = self._rng or Rng(self.chooser.seed, self.number)
        return names[self._rng.below(len(names))]


CURRENT_CALL: Final[ContextVar[Call | None]] = ContextVar("call", default=None)
