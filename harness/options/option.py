"""The declaration of a run option.

Each field of `Experiment` carries one `Option`. Its flag, help, TOML key, conversion and limits all follow from it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import KW_ONLY, dataclass, replace
from enum import Enum
from math import inf
from types import NoneType, UnionType
from typing import Any, Final, Literal, NamedTuple, Union, get_args, get_origin

import msgspec

from raftstorm.checkers.formatting.durations import to_seconds
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.declarations import setting_text

MAX_SECONDS: Final = 10_000_000
"""The upper limit of durations."""
DURATION: Final = "DURATION"
"""The `metavar` of options that take seconds, or text such as 10s and 2m."""


class Heading(Enum):
    """The sections of --help, in order."""

    COMMON = "Common options"
    SYSTEM = "Your own system"
    FAULTS = "Faults"
    LOAD = "Load"
    CHECKS = "Checks"
    SIMULATOR = "Simulator"
    SESSION = "Interactive runs"
    OUTPUT = "Output"


class Limits(NamedTuple):
    """The numbers that an option accepts. Both bounds are included unless `above` or `below` is set."""

    minimum: float
    maximum: float = inf
    unit: str = ""
    above: bool = False
    below: bool = False
    or_zero: bool = False

    def violation(self, value: float) -> str | None:
        """Describes the accepted numbers if `value` is not among them."""
        on_open_bound = (self.above and value == self.minimum) or (self.below and value == self.maximum)
        if (self.minimum <= value <= self.maximum and not on_open_bound) or (self.or_zero and value == 0):
            return None
        unit, zero = f" {self.unit}".rstrip(), "0, or " if self.or_zero else ""
        maximum = f"{'less than ' if self.below else ''}{self.maximum:,.0f}{unit}"
        if self.maximum < MAX_SECONDS:
            return f"{zero}{self.minimum:g} to {maximum}"
        if value >= self.maximum:  # a bound that only keeps arithmetic finite is not worth a mention otherwise
            return maximum
        return f"more than {self.minimum:g}{unit}" if self.above else f"{self.minimum:g}{unit} or more"


def seconds(minimum: float = 0) -> Limits:
    """The limits of a positive duration."""
    return Limits(minimum, MAX_SECONDS, "s", above=minimum == 0, below=True)


@dataclass(frozen=True)
class Option:
    heading: Heading | None
    """None hides the option."""
    help: str
    _: KW_ONLY
    metavar: str | None = None
    shown_default: str | None = None
    """Describes a default that depends on other options."""
    limits: Limits | None = None
    choices: tuple[str, Collection[str]] | None = None
    """What the values are called, and the valid ones."""
    repeatable: bool = False
    """Whether repeated flags add up. Otherwise the last one wins."""
    verbatim: bool = False
    """Whether each flag adds one text, which may contain commas."""
    settings: bool = False
    """Whether the texts are NAME=VALUE pairs, which override earlier ones of the same name."""

    name: str = ""
    """The flag without its dashes, which is also the key in files. It and the rest come from the field."""
    type: Any = None
    """bool, int, float, str or tuple."""
    default: Any = None

    @property
    def attribute(self) -> str:
        return self.name.replace("-", "_")

    @property
    def is_path(self) -> bool:
        return self.metavar in ("FILE", "DIR")

    def convert(self, value: Any) -> Any:
        """Converts the shorthands that users may write: "a,b" for a list, "2m" for seconds, and 20 for "20"."""
        if self.settings and isinstance(value, Mapping):
            return [f"{name}={setting_text(each)}" for name, each in value.items()]
        if self.verbatim and isinstance(value, str):
            return [value]
        if self.type is tuple and isinstance(value, str):
            return [part.strip() for part in value.split(",") if part.strip()]
        if self.metavar == DURATION and isinstance(value, str):
            try:
                return to_seconds(value)
            except ValueError as error:
                raise BadInput(f"{self.name!r} must be a number of seconds: {error}.") from None
        return str(value) if self.type is str and self.metavar == "N" and type(value) is int else value

    def check(self, value: Any) -> None:
        """Raises BadInput if a value of the right type is outside the limits or choices."""
        if value is None:
            return
        if self.limits is not None and (accepted := self.limits.violation(value)):
            raise BadInput(f"--{self.name} takes {accepted}, not {value if isinstance(value, int) else f'{value:g}'}.")
        for each in value if isinstance(value, tuple) else (value,):
            if self.choices is not None and each not in self.choices[1]:
                raise plugins.unknown(self.choices[0], each, list(self.choices[1]))


def declared_options(struct: type[msgspec.Struct]) -> dict[str, Option]:
    """Returns the options with which a struct's fields are annotated, by name."""
    options = {}
    for field in msgspec.structs.fields(struct):
        annotation, option = get_args(field.type)
        name = field.encode_name
        options[name] = replace(option, name=name, type=_base_type(annotation), default=field.default)
    return options


def _base_type(annotation: Any) -> Any:
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin in (Union, UnionType):
        return next(argument for argument in arguments if argument is not NoneType)
    return type(arguments[0]) if origin is Literal else origin or annotation
