"""What a client class declares besides the standard operations: parameters, and plug-ins of its own.

A member of the class contributes plug-ins by having a method `contribute(client)`, which returns pairs of a kind
("workload", "checker" or "fault") and a plug-in. The decorators of `raftstorm.client` create such members.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, TypeVar

import msgspec

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.results.storage.masking import known_secrets

T = TypeVar("T", bool, int, float, str)

DECLARATION: Final = "raftstorm_operation"
"""The attribute in which a method carries its `DeclaredOperation`."""
_EXPECTED: Final = {bool: "true or false", int: "an integer", float: "a number"}


def members(client: type[Any]) -> dict[str, Any]:
    """Returns the attributes of a class and its bases as they were defined, in the order of definition."""
    return {name: member for base in reversed(client.__mro__) for name, member in vars(base).items()}


def contributed_by(client: type[Any]) -> list[tuple[str, Any]]:
    """Returns the plug-ins of a class. Members that share one `contribute` function contribute together."""
    functions = [each.contribute for each in members(client).values() if callable(getattr(each, "contribute", None))]
    return [plugin for contribute in dict.fromkeys(functions) for plugin in contribute(client)]


@dataclass(frozen=True)
class DeclaredOperation:
    """How to call a method that is decorated with `operation`."""

    arguments: Mapping[str, Callable[[int, Any], Any]]
    """For each parameter after the key, a function of a unique number and the random source that chooses its value."""
    weight: float
    read_only: bool
    takes_mode: bool

    @property
    def reads_everything(self) -> bool:
        """Whether its result shows the whole state of a key, so that it can serve as a final read."""
        return self.read_only and not self.arguments

    def choose_input(self, first_unique: int, rng: Any) -> Any:
        """Returns the value of an invocation: None, the only argument, or a dict of several."""
        chosen = {name: draw(n, rng) for n, (name, draw) in enumerate(self.arguments.items(), first_unique)}
        return chosen if len(chosen) > 1 else next(iter(chosen.values()), None)

    def keywords(self, value: Any, mode: str | None) -> dict[str, Any]:
        """Returns the method's keyword arguments for the value and read mode of an invocation."""
        arguments = value if len(self.arguments) > 1 else dict.fromkeys(self.arguments, value)
        return {**arguments, **({"mode": mode} if self.takes_mode else {})}


def declared_operations(client: type[Any]) -> dict[str, DeclaredOperation]:
    found = {name: getattr(member, DECLARATION, None) for name, member in members(client).items()}
    return {name: declared for name, declared in found.items() if isinstance(declared, DeclaredOperation)}


@dataclass(frozen=True)
class Parameter:
    default: Any
    choices: Sequence[Any]
    safe: Sequence[Any] = ()
    env: str | None = None

    def __get__(self, instance: object, owner: type) -> Any:
        return self if instance is None else self.default

    def parse(self, name: str, text: str) -> Any:
        kind = type(self.default)
        if self.choices:
            by_text = {setting_text(choice): choice for choice in (self.default, *self.choices, *self.safe)}
            if text not in by_text:
                raise BadInput(f"The parameter {name} takes {' or '.join(by_text)}, not {text!r}.")
            return by_text[text]
        try:
            return msgspec.convert(text, kind, strict=False)
        except msgspec.ValidationError:
            raise BadInput(f"The parameter {name} takes {_EXPECTED[kind]}, not {text!r}.") from None


def parameter(default: T, *, choices: Sequence[Any] = (), safe: Sequence[Any] = (), env: str | None = None) -> T:
    """Declares a class attribute that `--param NAME=VALUE` sets. Values are `choices`, or like `default`.

    `safe` lists other values under which the system keeps all its guarantees. `raftstorm explore` tries them, and never
    uses `choices`. `env` names a variable that holds the value, in the compose file and in the servers' environment.
    """
    if not isinstance(default, bool | int | float | str):
        raise TypeError(f"the default of a parameter must be a bool, an int, a float or a str, not {default!r}")
    if env is not None and not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", env):
        raise ValueError(f"env must be the name of an environment variable, not {env!r}")
    kinds = {type(default), *map(type, choices), *([int] if isinstance(default, float) else [])}
    if not isinstance(safe, tuple | list | range) or not kinds.issuperset(map(type, safe)):
        raise TypeError(f"safe must be a tuple of values like the default {default!r}, not {safe!r}")
    return Parameter(default, tuple(choices), tuple(safe), env)  # type: ignore[return-value]  # instances see a value


def setting_text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def declared_parameters(owner: type[Any]) -> dict[str, Parameter]:
    return {name: member for name, member in members(owner).items() if isinstance(member, Parameter)}


def parse_settings(declared: Mapping[str, Parameter], settings: Sequence[str]) -> dict[str, Any]:
    """Returns the value of every parameter, given some NAME=VALUE settings. Raises BadInput."""
    values = {name: member.default for name, member in declared.items()}
    for name, equals, text in (setting.partition("=") for setting in settings):
        if not equals:
            raise BadInput(f"--param takes NAME=VALUE, not {name!r}.")
        if name not in declared:
            raise plugins.unknown("parameter", name, list(declared))
        values[name] = declared[name].parse(name, text)
        if values[name] == text and text not in (declared[name].default, *declared[name].choices, *declared[name].safe):
            known_secrets().add_parameter(name, text)
    return values


def to_settings(values: Mapping[str, Any]) -> tuple[str, ...]:
    return tuple(f"{name}={setting_text(value)}" for name, value in values.items())


def apply_parameters(client: type[Any], settings: Sequence[str]) -> tuple[type[Any], tuple[str, ...]]:
    """Returns a subclass in which parameters have their values, and the settings of all of them. Raises BadInput."""
    values = parse_settings(declared_parameters(client), settings)
    if values:
        client = type(client.__name__, (client,), {**values, "__module__": client.__module__})
    return client, to_settings(values)
