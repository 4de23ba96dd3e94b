"""Places that nodes can be in, and what can be done to them there."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from raftstorm.harness import plugins
from raftstorm.harness.cluster.docker import fuse
from raftstorm.harness.cluster.local import frail

BACKEND_CAPABILITIES: Final = {
    "docker": (
        "network",
        "processes",
        "clocks",
        "packets",
        "power",
        "disks",
        "membership",
        "replacements",
        "limits",
        "shell",
    ),
    "local": (
        "network",
        "processes",
        "clocks",
        "packets",
        "resets",
        "power",
        "disks",
        "membership",
        "replacements",
        "shell",
    ),
    "ssh": ("network", "processes", "clocks", "packets", "membership", "replacements", "shell"),
    "sim": ("network", "processes", "clocks", "packets", "power", "disks", "membership", "replacements"),
}
"""Where nodes can be -> what can be done to them there (fields of harness.cluster.Capabilities)."""
TCPDUMP_BACKENDS: Final = ("docker", "ssh")
"""Where what nodes send can be kept: it takes root there, and an address of each node's own."""
LIMITED_VARIANTS: Final[dict[str, dict[str, tuple[str, ...]]]] = {
    "local": {"packets": ("slow", "unsteady", "narrow", "clogged"), "disk": ("bit-flip", "truncate")},
}
"""Kinds of which a place can do some variants alone: what their names begin with."""


def available_capabilities(cluster: str) -> tuple[str, ...]:
    """What can be done to nodes there, from here: containers on this machine may lack what some faults need."""
    lacks: tuple[str, ...] = ()
    if cluster == "docker" and fuse.is_missing():
        lacks = fuse.NEED_IT
    elif cluster == "local" and frail.why_not():
        lacks = ("power",)  # files can be damaged without such disks
    return tuple(name for name in BACKEND_CAPABILITIES[cluster] if name not in lacks)


def unavailable_reason(cluster: str) -> str:
    """What a place could offer, and does not from here: the end of a sentence."""
    return frail.why_not() or "" if cluster == "local" else fuse.MISSING


def limited_variants(cluster: str, *, frail_disks: bool) -> Mapping[str, tuple[str, ...]]:
    """`LIMITED_VARIANTS` of a run. `frail_disks`: its nodes have disks that can fail in every way."""
    shapes = LIMITED_VARIANTS.get(cluster, {})
    return {kind: words for kind, words in shapes.items() if kind != "disk" or not frail_disks}


def needs_faulty_disks(faults: Sequence[str]) -> bool:
    """Such disks cost a little, and need privileges."""
    return any(plugins.load("fault", name).needs in fuse.NEED_IT for name in faults)
