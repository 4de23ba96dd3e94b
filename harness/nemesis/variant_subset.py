"""Kinds of fault reduced to some of their variants: the drawn ones, or those that a place can do."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any

from raftstorm.harness.nemesis.fault import ClusterView, FaultKind, Injection, Variant


@dataclass(frozen=True)
class VariantSubset:
    """A kind of fault with only some of its variants."""

    kind: FaultKind
    names: tuple[str, ...]

    @property
    def name(self) -> str:
        return self.kind.name

    @property
    def needs(self) -> str:
        return self.kind.needs

    @property
    def exclusive(self) -> bool:
        return self.kind.exclusive

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        every = self.kind.variants
        return {name: every[name] for name in self.names}

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Injection:
        return self.kind.plan(variant, view, rng)

    def exact(self, details: Mapping[str, Any], view: ClusterView) -> Injection:
        return self.kind.exact(details, view)

    def details_of(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return self.kind.details_of(value)


def restrict_variants(kinds: Mapping[str, FaultKind], shapes: Mapping[str, tuple[str, ...]]) -> dict[str, FaultKind]:
    """The same kinds. Those that `shapes` names keep only the variants that begin with one of these words."""
    return {
        name: VariantSubset(kind, tuple(each for each in kind.variants if each.startswith(shapes[name])))
        if name in shapes
        else kind
        for name, kind in kinds.items()
    }
