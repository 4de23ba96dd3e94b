"""Themes: fixed combinations of faults for the few situations that random chains of triggers rarely reach.

Each needs more ingredients than a chain has steps, such as a long divergent log, and no other fault to mask it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from random import Random
from typing import Final

from raftstorm.harness.nemesis.fault import FaultKind


@dataclass(frozen=True)
class Theme:
    variants: Mapping[str, tuple[str, ...]]
    """The allowed variants of each fault kind."""
    election_timeout_s: float


RETURN: Final = Theme({"partition": ("isolate-leader",), "kill": ("deposed",)}, 0.5)
"""An isolated leader returns with entries that no other node has, and is restarted."""
OLD_MEMBERS: Final = Theme({"partition": ("isolate-leader",), "membership": ("one", "minority")}, 0.5)
"""An isolated leader returns with a membership change that no other node has."""
LEASES: Final = Theme(
    {"partition": ("bridge", "majorities-ring"), "restart": ("storm-one", "storm-minority", "storm-deposed")}, 0.3
)
"""A node that cannot hear the leader requests votes from restarted nodes that have confirmed its lease."""
THEMES: Final = (RETURN, OLD_MEMBERS, OLD_MEMBERS, LEASES)
"""One theme is listed twice because its situation is rare even then."""
SHARE: Final = 0.25
"""The fraction of eligible runs that get a theme."""


def choose_theme(rng: Random, kinds: Mapping[str, FaultKind]) -> Theme | None:
    """Picks a theme that these fault kinds allow, or None."""
    possible = [theme for theme in THEMES if is_possible(theme.variants, kinds)]
    return rng.choice(possible) if possible and rng.random() < SHARE else None


def is_possible(variants: Mapping[str, tuple[str, ...]], kinds: Mapping[str, FaultKind]) -> bool:
    """Returns whether the available fault kinds have all the variants that a theme needs."""
    return all(kind in kinds and kinds[kind].variants.keys() >= set(names) for kind, names in variants.items())
