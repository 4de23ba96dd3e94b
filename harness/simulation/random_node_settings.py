"""Varies the node's settings, including limits so small that their edge cases occur all the time.

Every simulated run picks its timeouts and sizes from the seed (`swarm.configurations`). A swarm run also sets a random
subset of `EXTREMES`, as FoundationDB does with its knobs, and records that choice in the `node-settings` option.
Whatever a node accepts must work, so a setting that it lets be zero is tried at zero too.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import fields, replace
from random import Random
from typing import Final

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.simulation.interface import NodeSettings

EXTREMES: Final[Mapping[str, tuple[float, ...]]] = {
    "clock_drift_bound": (0.3, 0.9),  # less than the default would not cover the simulated drift
    "snapshot_every_entries": (1, 2),
    "snapshot_every_bytes": (100, 2_000),
    "trailing_entries": (0, 1),
    "trailing_bytes": (0, 200),
    "max_entries_per_message": (1, 3),
    "max_bytes_per_message": (1, 200),
    "max_inflight": (1, 2, 4),
    "max_inflight_bytes": (1, 300),
    "max_pending": (1, 4),
    "max_pending_bytes": (200, 1_000),
    "snapshot_chunk_bytes": (100,),
    "session_ttl_entries": (5, 50),
    "segment_bytes": (1, 200),
    "read_timeout_s": (0.25, 1.0),  # a healthy cluster with slow disks must still be able to respond
    "forward_timeout_s": (0.25, 1.0),
}
EXCLUDED: Final[Mapping[str, str]] = {
    "node": "identifies the node",
    "peers": "follows from --nodes",
    "voters": "is varied by membership faults",
    "configuration": "is derived from `voters`",
    "bug": "is chosen with --bug",
}
"""The settings that are not varied, with the reason."""
SHARES: Final = (0.0, 0.15, 0.4)
"""The probability of each extreme, chosen per run. Many at once slow the cluster down and hide each other."""
ZERO_SHARE: Final = 0.5
VALID_AT_ZERO: Final = ("clock_drift_bound", "trailing_entries", "trailing_bytes", "max_bytes_per_message")
"""The bundled node accepts these at zero. `EXTREMES` covers them, as far as the simulated drift allows."""


def choose_extremes(rng: Random, config: NodeSettings) -> tuple[str, ...]:
    """Picks extreme values for node settings, as NAME=VALUE strings.

    An adapter's node has only some of them."""
    share = rng.choice(SHARES)
    chosen = {name: rng.choice(values) for name, values in EXTREMES.items() if rng.random() < share}
    chosen |= {name: 0 for name in _accepted_zeros(config) if rng.random() < ZERO_SHARE}
    return tuple(f"{name}={value}" for name, value in chosen.items() if hasattr(config, name))


def _accepted_zeros(config: NodeSettings) -> list[str]:
    """Returns the settings that the node accepts at zero, although the bundled node does not."""
    accepted = []
    for name in (*EXTREMES, "heartbeat_interval_s"):
        if name not in VALID_AT_ZERO:
            with suppress(BadInput):
                apply_settings(config, [f"{name}=0"])
                accepted.append(name)
    return accepted


def apply_settings(config: NodeSettings, settings: Sequence[str]) -> NodeSettings:
    """Overrides a configuration with NAME=VALUE settings, later ones winning. Raises BadInput."""
    known = [field.name for field in fields(config) if field.name not in EXCLUDED]
    changes = {}
    for setting in settings:
        name, _, text = setting.partition("=")
        if name not in known:
            raise plugins.unknown("node setting", name, known)
        is_whole = isinstance(getattr(config, name), int)
        try:
            changes[name] = int(text) if is_whole else float(text)
        except ValueError:
            changes[name] = -1
        if not 0 <= changes[name] < float("inf"):
            kind = "whole number" if is_whole else "number"
            raise BadInput(f"The node setting {name} must be a non-negative {kind}, not {text!r}.")
    try:
        return replace(config, **changes)
    except ValueError as error:
        raise BadInput(f"--node-settings is invalid: {error}.") from error
