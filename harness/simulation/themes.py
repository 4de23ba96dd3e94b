"""Themes: fixed combinations of faults that together exercise a particular Raft rule.

Independent random choices rarely produce such a combination without other faults that mask it, so some swarm runs use
only the faults of one theme.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from random import Random
from typing import Final

from raftstorm.harness.nemesis.coincidences import Companion, Trigger
from raftstorm.harness.nemesis.fault import FaultKind

ELECTION_TIMEOUTS_S: Final = (0.15, 0.3, 0.5)


@dataclass(frozen=True)
class Theme:
    variants: Mapping[str, tuple[str, ...]]
    """The allowed variants of each fault kind."""
    interval_factor: float = 0.4
    """The multiplier for the mean time between two faults of one kind."""
    election_timeout_s: float | None = None
    """A fixed election timeout, or None for a random one."""
    occasions: tuple[Trigger, ...] = ()
    """Extra combinations of simultaneous faults."""


SHARE: Final = 0.5
"""The fraction of eligible runs that get a theme."""
RETURN: Final = Theme(
    {"partition": ("isolate-leader",), "kill": ("deposed",)}, election_timeout_s=max(ELECTION_TIMEOUTS_S)
)
"""A leader that was cut off comes back with entries that nobody else has, and is restarted."""
OLD_MEMBERS: Final = Theme(
    {"partition": ("isolate-leader",), "membership": ("one", "minority")}, election_timeout_s=max(ELECTION_TIMEOUTS_S)
)
"""An isolated leader returns with a membership change that no other node has."""
LATE_VOTES: Final = Theme(
    {
        "packets": ("slow-everywhere", "reordering-everywhere"),
        "partition": ("isolate-leader",),
        "restart": ("storm-one", "storm-minority"),
    },
    interval_factor=1.0,
    election_timeout_s=min(ELECTION_TIMEOUTS_S),
)
"""Elections whose messages are late, among voters that are restarted."""
LEASES: Final = Theme(
    {"partition": ("bridge", "majorities-ring"), "restart": ("storm-one", "storm-minority", "storm-deposed")},
    election_timeout_s=0.3,
)
"""A node that cannot hear the leader requests votes from restarted nodes that have confirmed its lease."""
HAND_OVER: Final = Theme(
    {"partition": ("isolate-leader",), "membership": ("hand-over",), "packets": ("clogged-node", "clogged-groups")},
    election_timeout_s=max(ELECTION_TIMEOUTS_S),
)
"""A leader that does not learn that it has been replaced, and followers that hear two leaders at once."""
SLOW_DISKS: Final = Theme(
    {
        "disk": ("slow-one", "slow-minority", "slow-followers"),
        "packets": ("lossy-everywhere", "reordering-everywhere"),
    },
)
"""Followers whose answers come late, so that they are sent a snapshot of what they already have."""
IN_VAIN: Final = Theme(
    {"membership": ("minority",), "kill": ("minority",)},
    interval_factor=0.8,
    election_timeout_s=min(ELECTION_TIMEOUTS_S),
    occasions=(
        Trigger(
            "membership",
            ("minority",),
            share=1.0,
            companions=(Companion("kill", ("minority",), lag_s=(-0.4, -0.1), lasts_s=(2.5, 4.0)),),
            at_end=True,
        ),
    ),
)
"""Nodes are added back while they are down, for longer than the leader waits for them to catch up."""
THEMES: Final = (RETURN, OLD_MEMBERS, OLD_MEMBERS, LATE_VOTES, LEASES, IN_VAIN, HAND_OVER, SLOW_DISKS)
"""One theme is listed twice because the situation it aims for is rare even then."""


def draw_theme(rng: Random, kinds: Mapping[str, FaultKind]) -> Theme | None:
    """Picks a theme that these fault kinds allow, or None."""
    possible = [theme for theme in THEMES if all(_has(kinds, *each) for each in theme.variants.items())]
    return rng.choice(possible) if possible and rng.random() < SHARE else None


def _has(kinds: Mapping[str, FaultKind], kind: str, variants: tuple[str, ...]) -> bool:
    return kind in kinds and kinds[kind].variants.keys() >= set(variants)
