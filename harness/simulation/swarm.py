"""Swarms: each simulated run draws its own composition: which faults are possible, and how strong they are.

Runs with a little of everything meet the same average situations again and again. Runs that leave things out reach
situations that those things would have hidden (Groce et al., "Swarm Testing", ISSTA 2012). So a run draws some of the
kinds of fault, some variants of each, how often they come, some of the workloads if there are many, and properties of
its nodes, disks and clocks.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Any, Final

from raftstorm.harness.nemesis.fault import FaultKind
from raftstorm.harness.nemesis.some_variants import SomeVariants
from raftstorm.harness.run.config.clock_drift import clock_rates
from raftstorm.harness.simulation.bundled.implementation import node_settings
from raftstorm.harness.simulation.interface import (
    NodeSettings,
)
from raftstorm.harness.simulation.machine import DiskSpeed, Oscillator
from raftstorm.harness.simulation.themes import ELECTION_TIMEOUTS_S, Theme
from raftstorm.harness.workload import Workload

KIND_SHARE: Final = 0.55
VARIANT_SHARE: Final = 0.6
INTERVAL_FACTORS: Final = (0.1, 0.2, 0.4)
CONCURRENCIES: Final = ("2n", "6n")
"""For runs without this option. Many processes wait at a leader that was cut off: it appends a long tail for them that
no other log has."""
MOST_WORKLOADS: Final = 3
SHORT_SHARE: Final = 0.7
READ_MODES: Final = (None, None, "lease")
"""For runs without this option."""
DRIFTS: Final = (0.0, 0.05, 0.05)
"""Of monotonic clocks, in either direction. A lease is a tenth shorter than the time on which it rests: 1.05 / 0.95 is
just within that."""


def simulated(kinds: Mapping[str, FaultKind]) -> dict[str, FaultKind]:
    """The same kinds, without the variants that are only for real clusters."""
    names = {
        name: tuple(each for each, variant in kind.variants.items() if variant.simulated)
        for name, kind in kinds.items()
    }
    return {
        name: kind if len(names[name]) == len(kind.variants) else SomeVariants(kind, names[name])
        for name, kind in kinds.items()
    }


def some_kinds(rng: Random, kinds: Mapping[str, FaultKind], theme: Theme | None = None) -> dict[str, FaultKind]:
    """At least one of them, if there is any; at least one variant of each. With a theme, those that it names."""
    if theme is not None:
        return {name: SomeVariants(kinds[name], variants) for name, variants in sorted(theme.variants.items())}
    names = sorted(kinds)
    drawn = [name for name in names if rng.random() < KIND_SHARE]
    if not drawn and names:
        drawn = [rng.choice(names)]
    return {name: SomeVariants(kinds[name], _some_variants(rng, kinds[name])) for name in drawn}


def _some_variants(rng: Random, kind: FaultKind) -> tuple[str, ...]:
    names = list(kind.variants)
    drawn = [name for name in names if rng.random() < VARIANT_SHARE]
    return tuple(drawn or [rng.choice(names)])


def some_workloads(rng: Random, workloads: Sequence[Workload]) -> list[Workload]:
    """One to three of them; if there are only two, both."""
    if len(workloads) < MOST_WORKLOADS:
        return list(workloads)
    drawn = rng.sample(range(len(workloads)), rng.randint(1, MOST_WORKLOADS))
    return [workloads[number] for number in sorted(drawn)]


def read_mode(rng: Random) -> str | None:
    return rng.choice(READ_MODES)


def interval_factor(rng: Random, theme: Theme | None = None) -> float:
    """For the mean time between two faults of a kind."""
    return rng.choice(INTERVAL_FACTORS) if theme is None else theme.interval_factor


def concurrency(rng: Random, theme: Theme | None = None) -> str:
    return rng.choice(CONCURRENCIES) if theme is None else CONCURRENCIES[-1]


def configurations(
    rng: Random, names: Sequence[str], bug: str | None, theme: Theme | None = None, **told: Any
) -> dict[str, NodeSettings]:
    """The same for all nodes except the name. `told`: options that are not drawn. Snapshots, segments and pieces are
    usually small: events that are rare in a large log happen all the time in a small one. The part of the log that is
    kept behind a snapshot depends on the number of entries between two snapshots. Usually it is short, so that
    returning nodes get a snapshot; with a theme, always."""
    election_timeout_s = (theme and theme.election_timeout_s) or rng.choice(ELECTION_TIMEOUTS_S)
    # Timeouts are relative to the node's own default, so that a commit that changes it shows up in simulations.
    election_timeout_s *= node_settings(node=names[0], peers=frozenset(names)).election_timeout_s / max(
        ELECTION_TIMEOUTS_S
    )
    every = 4 if theme else rng.choice((4, 4, 20, 60, 10_000))
    shared = node_settings(
        node=names[0],
        peers=frozenset(names),
        bug=bug,
        election_timeout_s=election_timeout_s,
        heartbeat_interval_s=election_timeout_s / rng.choice((3, 5)),
        snapshot_every_entries=every,
        trailing_entries=max(every // rng.choice((10, 4)), 1) if rng.random() < SHORT_SHARE else 2 * every,
        snapshot_chunk_bytes=300 if theme else rng.choice((300, 4_000, 256 * 1024)),
        segment_bytes=rng.choice((1_500, 10_000, 8 << 20)),
        session_ttl_entries=rng.choice((600, 3_000, 100_000)),
        **told,
    )
    return {name: replace(shared, node=name) for name in names}


def oscillators(
    rng: Random, names: Sequence[str], percent: float | None = None, theme: Theme | None = None
) -> dict[str, Oscillator]:
    """Clocks run as fast or as slowly as this run permits: values in between show less. With a theme, one is slow and
    all others are fast: they elect the next leader as early as they can, by the clock of the old one. `percent`: the
    option's value."""
    if percent is not None:
        rates = clock_rates(names, percent, rng)
        return {name: Oscillator(rates[name], rng.uniform(0, 1e5)) for name in names}
    if theme is not None:
        slow, most = rng.choice(names), max(DRIFTS)
        return {name: Oscillator(1 - most if name == slow else 1 + most, rng.uniform(0, 1e5)) for name in names}
    drift = rng.choice(DRIFTS)
    return {name: Oscillator(1 + drift * rng.choice((-1, 1)), rng.uniform(0, 1e5)) for name in names}


def disk_speed(rng: Random) -> DiskSpeed:
    sync_s = rng.choice((0.0003, 0.001, 0.01))
    return DiskSpeed(sync_s, 4 * sync_s)
