"""The `fault` decorator, which turns a method of a client into a kind of fault, such as a step-down or a compaction.

A begin event records the method and its arguments. That is all a schedule needs, so a stored run can be turned into one
without importing the user's file.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from functools import cached_property, partial
from inspect import Parameter, signature
from random import Random
from typing import Any, Final, overload

from raftstorm.checkers.faults.effects import CRASHES, Effect
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import check_names, node_details, node_set, require_free
from raftstorm.harness.nemesis.targets import ONE, WEIGHTS, choose_nodes, target_variants
from raftstorm.harness.plugins.fault import ClusterView, Variant, declared_by, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence

Function = Callable[..., Any]

METHOD: Final = "client_method"
"""The field of a begin event that marks such a fault."""
RESERVED_NAMES: Final = frozenset(
    {"all", "none", "usual", "command", "final-restart", "cut", "isolate", "delay", "undo", "heal", "again", "load"}
    | {"note", "random-faults", "status", "words", "help", "stop"}
)
"""The keywords of `--nemesis`, the nemesis's own events and the commands of `raftstorm live`."""
_SCHEDULE_KEYS: Final = frozenset({"at", "for", "until", "kind", "variant", "nodes"})


@overload
def fault(function: Function, /) -> MethodFault: ...
@overload
def fault(
    *,
    effects: Collection[str] | None = ...,
    target: str | Sequence[str] = ...,
    arguments: Callable[[Random], Mapping[str, Any]] | None = ...,
    timeout: float = ...,
    opt_in: bool = ...,
) -> Callable[[Function], MethodFault]: ...
def fault(function: Function | None = None, /, **options: Any) -> MethodFault | Callable[[Function], MethodFault]:
    """Makes a method a kind of fault: `step_down` becomes "step-down". It is called on a new client of each target.

    What it returns is recorded as evidence. Returning False or raising a definite error means that it had no effect.
    `@step_down.undo` declares the method that heals it.

    - `effects`: what it does to a node, such as `["stops-process"]`, or `[]` if the server keeps running and its files
      are safe. Without this, checkers assume the worst.
    - `target`: one or several of "one" (the default), "minority", "leader", "followers", "majority" and "all".
    - `arguments`: a function that takes a seeded `random.Random` and returns the method's keyword arguments.
    - `timeout`: the seconds allowed for connecting, and for each of the two methods. The default is 10.
    - `opt_in`: True runs it only if `--nemesis` or a schedule names it, or in a search if its effects lose no data.
    """
    if function is not None and not callable(function):
        raise BadInput(f"@fault takes only keyword arguments, such as target={function!r}.")
    return partial(MethodFault, **options) if function is None else MethodFault(function)


@dataclass(eq=False)
class MethodFault:
    """The `FaultKind` of a decorated method. On an instance, it is still that method."""

    function: Function
    _: KW_ONLY
    effects: Collection[str] | None = None
    target: str | Sequence[str] = ONE
    arguments: Callable[[Random], Mapping[str, Any]] | None = None
    timeout: float = 10.0
    opt_in: bool = False

    needs = "shell"
    replicas_only = True

    def __post_init__(self) -> None:
        self.name: str = self.function.__name__.strip("_").replace("_", "-")
        self.undo_function: Function | None = None
        self.declared = declared_by(self) or frozenset()
        self._targets = tuple(self.target) if isinstance(self.target, list | tuple) else (str(self.target),)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self if instance is None else self.function.__get__(instance, owner)

    def undo(self, function: Function) -> Function:
        """Declares the method that heals this fault. It may be called more than once."""
        if function.__name__ == self.function.__name__:
            raise self._invalid("is undone by a method of the same name: rename that one")
        if extra := _required(function) - _parameters(self.function).keys():
            raise self._invalid(f"has no parameter {min(extra)!r}, which {function.__name__}() requires")
        self.undo_function = function
        return function

    def contribute(self, client: type) -> Iterator[tuple[str, Any]]:
        """Offers this kind to the runs of a client class. Raises BadInput if the declaration is invalid."""
        if self.name in RESERVED_NAMES:
            raise self._invalid("has the name of a built-in command: rename the method")
        if not self._targets or not set(self._targets) <= WEIGHTS.keys():
            raise self._invalid(f"has the target {self.target!r}: use any of {', '.join(WEIGHTS)}")
        if not isinstance(self.timeout, int | float) or not self.timeout > 0:
            raise self._invalid(f"has the timeout {self.timeout!r}: give a positive number of seconds")
        if taken := _SCHEDULE_KEYS & _parameters(self.function).keys():
            raise self._invalid(f"has the parameter {min(taken)!r}, which is a key of schedules: rename it")
        if Effect.PAUSES_PROCESS in self.declared and self.undo_function is None:
            raise self._invalid("pauses the server, so it needs a method that undoes it")
        self._choose_arguments(Random(0))
        yield "fault", self

    def _invalid(self, problem: str) -> BadInput:
        return BadInput(f"The fault {self.name} {problem}.")

    @property
    def exclusive(self) -> bool:
        """A fault that has something to heal keeps its targets, so that they are up when it is healed."""
        return self.undo_function is not None or bool(self.declared & CRASHES)

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        stops = bool(self.declared & {Effect.STOPS_PROCESS, Effect.PAUSES_PROCESS})
        return target_variants({target: WEIGHTS[target] for target in self._targets}, stops=stops)

    def plan(self, variant: str, view: ClusterView, rng: Random) -> MethodInjection:
        return MethodInjection(self, choose_nodes(variant, view, rng), self._choose_arguments(rng))

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> MethodInjection:
        check_names(details, ["nodes", *_parameters(self.function)], f"the fault {self.name}")
        arguments = {name: value for name, value in details.items() if name != "nodes"}
        self._check_arguments(arguments)
        return MethodInjection(self, require_free(node_set(details, "nodes", view), view), arguments)

    @staticmethod
    def to_schedule(value: Mapping[str, Any]) -> Mapping[str, Any]:
        return {**node_details(value), **value["arguments"]}

    def _choose_arguments(self, rng: Random) -> dict[str, Any]:
        try:
            arguments = {} if self.arguments is None else dict(self.arguments(rng))
            self._check_arguments(arguments)
        except Exception as error:
            reason = str(error) if isinstance(error, BadInput) else plugins.describe(error)
            raise self._invalid(f"needs `arguments`, a function from an RNG to keyword arguments: {reason}") from error
        return arguments

    def _check_arguments(self, arguments: Mapping[str, Any]) -> None:
        if missing := _required(self.function) - arguments.keys():
            raise BadInput(f"{self.function.__name__}() needs the argument {min(missing)!r}")
        for name, value in arguments.items():
            if name not in _parameters(self.function):
                raise BadInput(f"{self.function.__name__}() has no parameter {name!r}")
            if not _fits_schedule(value):
                raise BadInput(f"{name!r} must be a number, a string, a boolean or a list of them, not {value!r}")


@dataclass
class MethodInjection:
    kind: MethodFault
    targets: tuple[str, ...]
    arguments: Mapping[str, Any]
    _affected: tuple[str, ...] = ()
    """The targets on which the method had an effect, or may have had one."""

    def describe(self) -> Mapping[str, Any]:
        return {METHOD: self.kind.function.__name__, "arguments": dict(self.arguments)}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        kind, self._affected = self.kind, self.targets
        evidence = await require(capabilities.shell).call_method(
            self.targets,
            kind.function.__name__,
            self.arguments,
            timeout_s=kind.timeout,
            stops=Effect.STOPS_PROCESS in kind.declared,
        )
        self._affected = tuple(name for name in self.targets if "trouble" not in evidence.details[name])
        return evidence

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        kind, evidence = self.kind, Evidence(effective=True)
        if kind.declared & CRASHES:
            evidence = await require(capabilities.processes).restart(self.targets)
        if not evidence.effective or kind.undo_function is None:
            return evidence
        known = {name: each.default for name, each in _parameters(kind.function).items()} | dict(self.arguments)
        arguments = {name: known[name] for name in _parameters(kind.undo_function) if name in known}
        return await require(capabilities.shell).call_method(
            self._affected, kind.undo_function.__name__, arguments, timeout_s=kind.timeout
        )


def _parameters(function: Function) -> dict[str, Parameter]:
    """Returns the parameters after `self` that can be passed by name."""
    named = (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)
    return {each.name: each for each in list(signature(function).parameters.values())[1:] if each.kind in named}


def _required(function: Function) -> set[str]:
    return {name for name, each in _parameters(function).items() if each.default is Parameter.empty}


def _fits_schedule(value: object) -> bool:
    return all(map(_fits_schedule, value)) if isinstance(value, list) else isinstance(value, int | float | str)
