"""Restricts a kind of fault to some of its variants, such as those that a backend supports."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from raftstorm.checkers.faults.effects import Effects
from raftstorm.harness.plugins.fault import IN_ROLE, FaultKind, Variant, declared_by


@dataclass(frozen=True)
class KindWrapper:
    kind: FaultKind

    def __getattr__(self, name: str) -> Any:
        """Forwards everything else, including a kind's optional attributes."""
        if name == "kind" or name.startswith("_"):  # looked up on an empty object while it is unpickled
            raise AttributeError(name)
        return getattr(self.kind, name)


@dataclass(frozen=True)
class VariantSubset(KindWrapper):
    names: tuple[str, ...]

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        variants = self.kind.variants
        return {name: variants[name] for name in self.names}


def effects_by_variant(kind: FaultKind) -> dict[str, Effects]:
    """Returns what each of a kind's variants may do. It is empty for a kind that declares nothing."""
    if (effects := declared_by(kind)) is None:
        return {}
    variant_effects = getattr(kind, "variant_effects", lambda variant: effects)
    return {name: frozenset(variant_effects(name.partition(IN_ROLE)[0])) for name in kind.variants}


def without_effects(kind: FaultKind, unwanted: Collection[str]) -> FaultKind | None:
    """Restricts a kind to the variants that have none of these effects. Returns None if there are none."""
    effects = effects_by_variant(kind)
    names = tuple(name for name in effects if effects[name].isdisjoint(unwanted))
    if len(names) == len(effects):
        return kind
    return VariantSubset(kind, names) if names else None


def restrict_variants(kinds: Mapping[str, FaultKind], shapes: Mapping[str, tuple[str, ...]]) -> dict[str, FaultKind]:
    """Restricts each kind that needs a capability in `shapes` to the variants that start with one of its prefixes.

    A plug-in whose variants have other names keeps them all."""
    restricted = {}
    for name, kind in kinds.items():
        variants = tuple(each for each in kind.variants if each.startswith(shapes.get(kind.needs, ())))
        restricted[name] = VariantSubset(kind, variants) if variants else kind
    return restricted
