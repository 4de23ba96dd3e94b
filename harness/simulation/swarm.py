"""Swarm testing: each run picks its own subset of faults and workloads, and its own node, disk and clock settings.

Runs with a little of everything keep reaching the same average situations. Runs that omit features reach situations
which those features would mask (Groce et al., "Swarm Testing", ISSTA 2012).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import replace
from random import Random
from typing import Any, Final

import msgspec

from raftstorm.checkers.raft.catalog import APPLICATION
from raftstorm.harness.nemesis.focused_trigger import FocusedTrigger
from raftstorm.harness.nemesis.themes import Theme, choose_theme
from raftstorm.harness.nemesis.trigger import is_triggered
from raftstorm.harness.nemesis.variant_subset import VariantSubset
from raftstorm.harness.options.clock_drift import clock_rates
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.plugins.workload import Workload
from raftstorm.harness.simulation.bundled.implementation import node_settings
from raftstorm.harness.simulation.interface import (
    NodeSettings,
)
from raftstorm.harness.simulation.machine import DiskSpeed, Oscillator
from raftstorm.harness.simulation.random_node_settings import choose_extremes
from raftstorm.harness.world import World

ELECTION_TIMEOUTS_S: Final = (0.15, 0.3, 0.5)
TIMEOUT_SETTINGS: Final = ("election_timeout_s", "heartbeat_interval_s")
KIND_SHARE: Final = 0.55
SPARSE_SHARE: Final = 0.5
"""The fraction of runs with triggers and few other faults, which would mask the situations that a chain sets up."""
SPARSE_KINDS: Final = (0, 1, 1, 2)
VARIANT_SHARE: Final = 0.6
INTERVAL_FACTORS: Final = (0.1, 0.2, 0.4)
CONCURRENCIES: Final = ("2n", "6n")
"""The choices when `--concurrency` is not given. Many clients give an isolated leader a long divergent log."""
FREQUENT_SNAPSHOTS: Final = ("snapshot_every_entries=4", "trailing_entries=1", "snapshot_chunk_bytes=300")
"""With these settings, a returning node needs a snapshot."""
MAX_WORKLOADS: Final = 3
READING_WORKLOAD: Final = "register"
SHORT_SHARE: Final = 0.7
READ_MODES: Final = (None, None, "lease")
"""The choices when `--read-mode` is not given."""
DRIFTS: Final = (0.0, 0.05, 0.05)
"""Monotonic clock drifts in either direction. Rates of 1.05 and 0.95 are just within the lease margin of 10%."""


def simulated(kinds: Mapping[str, FaultKind]) -> dict[str, FaultKind]:
    """Removes the fault variants that only work on real clusters."""
    names = {
        name: tuple(each for each, variant in kind.variants.items() if variant.simulated)
        for name, kind in kinds.items()
    }
    return {
        name: kind if len(names[name]) == len(kind.variants) else VariantSubset(kind, names[name])
        for name, kind in kinds.items()
    }


def choose_plan(world: World, plan: Plan, config: NodeSettings, features: Set[str]) -> Plan:
    """Makes all choices of a swarm run, except those that the user has fixed, and records them as options."""
    rng, requested = world.random("swarm-faults"), plan.experiment
    kinds = choose_kinds(rng, plan.kinds)
    workloads = choose_workloads(rng, plan.workloads)
    if APPLICATION not in features:
        workloads = _with_reads(workloads, plan.workloads)
    read_mode = rng.choice(READ_MODES) if "leases" in features else None
    concurrency, interval_factor = rng.choice(CONCURRENCIES), rng.choice(INTERVAL_FACTORS)
    settings = choose_extremes(world.random("swarm-settings"), config)
    if requested.focus:
        kinds, interval_factor = _sparse_kinds(rng, plan.kinds), INTERVAL_FACTORS[-1]
        settings = (*settings, *FREQUENT_SNAPSHOTS)
    elif (theme := choose_theme(world.random("swarm-theme"), plan.kinds)) is not None:
        kinds = {name: VariantSubset(plan.kinds[name], variants) for name, variants in sorted(theme.variants.items())}
        concurrency, interval_factor, settings = CONCURRENCIES[-1], theme.interval_factor, _theme_settings(theme)
    fixed = {*requested.node_config, *(setting.partition("=")[0] for setting in requested.node_settings)}
    if fixed & set(TIMEOUT_SETTINGS):  # these settings must be consistent with each other
        fixed |= set(TIMEOUT_SETTINGS)
    added = [setting for setting in settings if setting.partition("=")[0] not in fixed]
    experiment = msgspec.structs.replace(
        requested,
        nemesis=tuple(kinds),
        nemesis_interval=max(round(requested.interval_s * interval_factor, 3), 0.5),
        workload=tuple(workload.name for workload in workloads),
        read_mode=requested.read_mode or read_mode,
        concurrency=requested.concurrency or concurrency,
        node_settings=(*requested.node_settings, *added),
    )
    return replace(plan, experiment=experiment, kinds=kinds, workloads=workloads)


def _with_reads(chosen: list[Workload], available: Sequence[Workload]) -> list[Workload]:
    """A library sees every command as an opaque proposal, so only linearizable reads take another path through it.

    Most workloads make few of those. The one that does gets at least half of the load.
    """
    reading = [workload for workload in available if workload.name == READING_WORKLOAD]
    if not reading or len(available) < MAX_WORKLOADS:
        return chosen
    return reading + [workload for workload in chosen if workload.name != READING_WORKLOAD][:1]


def _theme_settings(theme: Theme) -> tuple[str, ...]:
    timeout_s = _scaled_timeout(theme.election_timeout_s)
    timeouts = (f"election_timeout_s={timeout_s:g}", f"heartbeat_interval_s={timeout_s / 5:g}")
    return (*timeouts, *FREQUENT_SNAPSHOTS)


def _scaled_timeout(seconds: float) -> float:
    """Timeouts are relative to the node's own default, so that a commit that changes it shows up in simulations."""
    return seconds * (node_settings(node="n", peers=frozenset("n")).election_timeout_s / max(ELECTION_TIMEOUTS_S))


def choose_kinds(rng: Random, kinds: Mapping[str, FaultKind]) -> dict[str, FaultKind]:
    """Picks a non-empty subset of the kinds and of their variants."""
    names = sorted(kinds)
    triggered = [name for name in names if is_triggered(kinds[name])]
    if triggered and rng.random() < SPARSE_SHARE:
        others = [name for name in names if name not in triggered]
        chosen = sorted([*triggered, *rng.sample(others, min(rng.choice(SPARSE_KINDS), len(others)))])
    else:
        chosen = [name for name in names if rng.random() < KIND_SHARE]
    if not chosen and names:
        chosen = [rng.choice(names)]
    return {name: VariantSubset(kinds[name], _choose_variants(rng, kinds[name])) for name in chosen}


def _sparse_kinds(rng: Random, kinds: Mapping[str, FaultKind]) -> dict[str, FaultKind]:
    """Picks triggers with all of their actions, and few other kinds."""
    others = sorted(name for name, kind in kinds.items() if not is_triggered(kind))
    chosen = rng.sample(others, min(rng.choice(SPARSE_KINDS), len(others)))
    return {
        name: VariantSubset(kind, _choose_variants(rng, kind)) if name in chosen else kind
        for name, kind in sorted(kinds.items())
        if name in chosen or is_triggered(kind)
    }


def focus_triggers(plan: Plan) -> Plan:
    """Directs the plan's random triggers at the windows that `--focus` names."""
    focus = plan.experiment.focus
    if not focus:
        return plan
    kinds = {name: FocusedTrigger(kind, focus) if is_triggered(kind) else kind for name, kind in plan.kinds.items()}
    return replace(plan, kinds=kinds)


def _choose_variants(rng: Random, kind: FaultKind) -> tuple[str, ...]:
    names = list(kind.variants)
    chosen = [name for name in names if rng.random() < VARIANT_SHARE]
    return tuple(chosen or [rng.choice(names)])


def choose_workloads(rng: Random, workloads: Sequence[Workload]) -> list[Workload]:
    """Picks one to three workloads, or all of them if there are fewer than three."""
    if len(workloads) < MAX_WORKLOADS:
        return list(workloads)
    chosen = rng.sample(range(len(workloads)), rng.randint(1, MAX_WORKLOADS))
    return [workloads[number] for number in sorted(chosen)]


def configurations(rng: Random, names: Sequence[str], bug: str | None, **overrides: Any) -> dict[str, NodeSettings]:
    """Picks the settings that all nodes share, apart from fixed `overrides`.

    Snapshot intervals, segments and chunks are usually small, so that events which are rare in a large log happen
    often. The log kept after a snapshot is usually short, so that returning nodes need the snapshot.
    """
    election_timeout_s = _scaled_timeout(rng.choice(ELECTION_TIMEOUTS_S))
    every = rng.choice((4, 4, 20, 60, 10_000))
    shared = node_settings(
        node=names[0],
        peers=frozenset(names),
        bug=bug,
        election_timeout_s=election_timeout_s,
        heartbeat_interval_s=election_timeout_s / rng.choice((3, 5)),
        snapshot_every_entries=every,
        trailing_entries=max(every // rng.choice((10, 4)), 1) if rng.random() < SHORT_SHARE else 2 * every,
        snapshot_chunk_bytes=rng.choice((300, 4_000, 256 * 1024)),
        segment_bytes=rng.choice((1_500, 10_000, 8 << 20)),
        session_ttl_entries=rng.choice((600, 3_000, 100_000)),
    )
    shared = replace(shared, **overrides)
    return {name: replace(shared, node=name) for name in names}


def oscillators(rng: Random, names: Sequence[str], percent: float | None = None) -> dict[str, Oscillator]:
    """Picks clock rates at the extremes of the allowed drift, which `percent` overrides."""
    if percent is not None:
        rates = clock_rates(names, percent, rng)
        return {name: Oscillator(rates[name], rng.uniform(0, 1e5)) for name in names}
    drift = rng.choice(DRIFTS)
    return {name: Oscillator(1 + drift * rng.choice((-1, 1)), rng.uniform(0, 1e5)) for name in names}


def disk_speed(rng: Random) -> DiskSpeed:
    sync_s = rng.choice((0.0003, 0.001, 0.01))
    return DiskSpeed(sync_s, 4 * sync_s)
