"""Commands for the nemesis. They come through a queue, which a schedule, a script or a person fills."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault import ClusterView, FaultKind, NoTarget
from raftstorm.harness.node.capabilities import Capabilities


@dataclass(frozen=True)
class Begin:
    """Begins a fault. `fault` is its id, which the sender chooses and later uses to end it. `variant` None: any.

    A fault without a target or an effect is drawn again, under the ids `f3.2`, `f3.3`, ...: with any variant of its
    kind, or with the same one if `insist` is set (people want what they asked for)."""

    fault: str
    kind: str
    variant: str | None = None
    insist: bool = False
    once: bool = False
    """Try only once, and report it if there is no target or no effect."""
    exact: Mapping[str, Any] | None = None
    """Instead of a variant: details of what exactly to hit (FaultKind.exact)."""


@dataclass(frozen=True)
class End:
    """Ends a fault, or the attempts to begin it. Ending it twice is not an error."""

    fault: str


@dataclass(frozen=True)
class HealAll:
    """Ends all faults, as far as possible. `Nemesis.heal_all` does the same, and reports the result."""


MOST_LOAD: Final = 1e6
"""Operations a second."""


@dataclass(frozen=True)
class Load:
    """From now on clients do this many operations a second, all together. 0: none. None: as many as they can."""

    per_second: float | None


@dataclass(frozen=True)
class Note:
    """A remark about this moment."""

    text: str


@dataclass(frozen=True)
class Stop:
    """The nemesis takes no more commands. Faults in force stay in force, so heal first."""


Command = Begin | End | HealAll | Load | Note | Stop


def load_kinds(names: Sequence[str]) -> dict[str, FaultKind]:
    """Kinds of fault by their names. Raises BadInput, with the nearest name, for an unknown one."""
    return {name: plugins.load("fault", name) for name in names}


def kinds_for(capabilities: Capabilities) -> dict[str, FaultKind]:
    """All kinds of fault that are possible with these capabilities."""
    installed = load_kinds(plugins.names("fault"))
    return {name: kind for name, kind in installed.items() if getattr(capabilities, kind.needs, None) is not None}


def check_kinds(kinds: Mapping[str, FaultKind], capabilities: Capabilities) -> None:
    """Raises BadInput for a kind that this cluster cannot do."""
    for kind in kinds.values():
        if getattr(capabilities, kind.needs, None) is None:
            raise BadInput(f"This cluster cannot do {kind.name} faults: it offers no control over its {kind.needs}.")


def check_command(command: Command, kinds: Mapping[str, FaultKind], nodes: Sequence[str] = ()) -> None:
    """Raises BadInput, with the nearest name, for an unknown kind or variant, and for exact details that make no sense.
    `nodes`: all nodes."""
    if not isinstance(command, Begin):
        return
    if command.kind not in kinds:
        raise plugins.unknown("fault", command.kind, list(kinds))
    if command.exact is not None:
        with suppress(NoTarget):  # there has to be a leader first
            kinds[command.kind].exact(command.exact, ClusterView(tuple(nodes)))
        return
    variants = kinds[command.kind].variants
    if command.variant is not None and command.variant not in variants:
        raise plugins.unknown(f"variant of {command.kind}", command.variant, list(variants))
