"""The commands that a schedule, a script or a user sends to the nemesis."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass, field, replace
from typing import Any, Final

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import STEPS
from raftstorm.harness.plugins.fault import ClusterView, FaultKind, NoTarget, all_variants, declared_by
from raftstorm.harness.plugins.node.capabilities import Capabilities, NodeEvents
from raftstorm.results.storage.untrusted_values import mappings


@dataclass(frozen=True)
class Inject:
    """A command that starts a fault. A `variant` of None means any.

    A fault without a target or an effect is retried under the ids `f3.2`, `f3.3` and so on. Retries may use another
    variant of the same kind, unless `insist` is set."""

    kind: str
    variant: str | None = None
    _: KW_ONLY
    id: str = ""
    """The name by which it is healed. By default, it is named after what it does."""
    insist: bool = False
    once: bool = False
    """Do not retry if there is no target or no effect."""
    exact: Mapping[str, Any] | None = field(default=None, hash=False)
    """The details for `FaultKind.from_schedule`, used instead of a variant."""
    strict: bool = False
    """Whether its power failures may lose whatever POSIX allows."""
    any_byte: bool = False
    """Whether its power failures may cut an appending write at any byte, even without `strict`."""
    note: str = field(default="", compare=False)
    """A comment for a schedule file."""

    def __post_init__(self) -> None:
        if not self.id:
            object.__setattr__(self, "id", f"{self.kind} {self.variant or self.exact}")

    @property
    def trigger_steps(self) -> Sequence[Mapping[str, Any]]:
        """The steps of a trigger. Other faults have none."""
        return mappings((self.exact or {}).get(STEPS))

    @property
    def actions(self) -> list[str]:
        return [step["do"] for step in self.trigger_steps]


@dataclass(frozen=True)
class Heal:
    """A command that ends a fault, or cancels the attempts to start it. Idempotent."""

    id: str


@dataclass(frozen=True)
class HealAll:
    """A command that ends all faults, like `Nemesis.heal_all` but without raising on failure."""


MAX_LOAD: Final = 1e6
"""In operations per second."""


@dataclass(frozen=True)
class Load:
    """A command that sets the total request rate of all clients. 0 pauses them, and None removes the limit."""

    per_second: float | None


@dataclass(frozen=True)
class Note:
    """A command that adds an annotation to the history."""

    text: str


@dataclass(frozen=True)
class Stop:
    """A command that stops the nemesis. Active faults stay active, so heal them first."""


Command = Inject | Heal | HealAll | Load | Note | Stop


def load_kinds(names: Sequence[str]) -> dict[str, FaultKind]:
    """Loads kinds of fault by name. Raises BadInput for an unknown name or effect."""
    kinds = {name: plugins.load("fault", name) for name in names}
    for kind in kinds.values():
        declared_by(kind)  # raises for an unknown effect
    return kinds


def kinds_for(capabilities: Capabilities) -> dict[str, FaultKind]:
    """Returns the installed kinds of fault that these capabilities support without a schedule."""
    if isinstance(capabilities.triggers, NodeEvents):  # on real nodes, a trigger needs the steps that a schedule gives
        capabilities = replace(capabilities, triggers=None)
    installed = load_kinds(plugins.names("fault"))
    return {name: kind for name, kind in installed.items() if getattr(capabilities, kind.needs, None) is not None}


def check_kinds(kinds: Mapping[str, FaultKind], capabilities: Capabilities) -> None:
    """Raises BadInput if the cluster does not support one of these kinds."""
    for kind in kinds.values():
        if getattr(capabilities, kind.needs, None) is None:
            raise BadInput(
                f"This cluster cannot do {kind.name} faults: the backend has no control over its {kind.needs}."
            )


def check_command(command: Command, kinds: Mapping[str, FaultKind], nodes: Sequence[str] = ()) -> None:
    """Raises BadInput for an unknown kind or variant, or for invalid details."""
    if not isinstance(command, Inject):
        return
    if command.kind not in kinds:
        raise plugins.unknown("fault", command.kind, list(kinds))
    if command.exact is not None:
        with suppress(NoTarget):  # roles cannot be resolved until there is a leader
            kinds[command.kind].from_schedule(command.exact, ClusterView(tuple(nodes)))
        return
    variants = all_variants(kinds[command.kind])
    if command.variant is not None and command.variant not in variants:
        raise plugins.unknown(f"variant of {command.kind}", command.variant, list(variants))
