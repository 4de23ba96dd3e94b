"""The lattice of isolation levels, and the anomalies that each level forbids.

An anomaly rules out a level if it, or a more general anomaly (IMPLIES), is forbidden (FORBIDS) by that level or by a
weaker one (WEAKER_LEVELS). As in Elle, a level is also called a *model*.

Sources: Adya, "Weak Consistency" (1999), for the levels PL-1 to PL-3 and what lies between; Bailis et al., "Highly
Available Transactions" (VLDB 2014); Cerone, Bernardi and Gotsman, "A Framework for Transactional Consistency Models
with Atomic Visibility" (CONCUR 2015), for the models of atomic visibility; Cerone and Gotsman, "Analysing Snapshot
Isolation" (PODC 2016), for G-nonadjacent and parallel snapshot isolation; Daudjee and Salem (VLDB 2006) for strong
session models. The strong and strong-session forms of the two weakest levels are not in the literature: they add
real-time or process order to them, as Elle does (Kingsbury and Alvaro, VLDB 2020).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import cache
from typing import Final

WEAKER_LEVELS: Final[Mapping[str, tuple[str, ...]]] = {
    "read-uncommitted": (),
    "read-committed": ("read-uncommitted",),
    "monotonic-view": ("read-committed",),
    "monotonic-atomic-view": ("read-committed",),
    "monotonic-snapshot-read": ("read-committed",),
    "cursor-stability": ("read-committed",),
    "consistent-view": ("cursor-stability", "monotonic-view"),
    "forward-consistent-view": ("consistent-view",),
    "read-atomic": ("monotonic-atomic-view",),
    "causal": ("read-atomic",),
    "prefix": ("causal",),
    "update-atomic": ("read-atomic",),
    "parallel-snapshot-isolation": ("causal", "update-atomic"),
    "repeatable-read": ("cursor-stability", "monotonic-atomic-view"),
    "update-serializable": ("forward-consistent-view",),
    "snapshot-isolation": (
        "forward-consistent-view",
        "monotonic-atomic-view",
        "monotonic-snapshot-read",
        "parallel-snapshot-isolation",
        "prefix",
    ),
    "serializable": ("repeatable-read", "snapshot-isolation", "update-serializable"),
    "strong-session-read-uncommitted": ("read-uncommitted",),
    "strong-session-read-committed": ("read-committed", "strong-session-read-uncommitted"),
    "strong-session-read-atomic": ("read-atomic", "strong-session-read-committed"),
    "strong-session-causal": ("causal", "strong-session-read-atomic"),
    "strong-session-snapshot-isolation": ("snapshot-isolation", "strong-session-causal"),
    "strong-session-serializable": ("serializable", "strong-session-snapshot-isolation"),
    "strong-read-uncommitted": ("strong-session-read-uncommitted",),
    "strong-read-committed": ("strong-session-read-committed", "strong-read-uncommitted"),
    "strong-snapshot-isolation": ("strong-session-snapshot-isolation", "strong-read-committed"),
    "strict-serializable": ("strong-session-serializable", "strong-snapshot-isolation"),
}
"""Maps each level to the levels directly below it."""

ALIASES: Final[Mapping[str, str]] = {
    "PL-1": "read-uncommitted",
    "PL-2": "read-committed",
    "PL-2L": "monotonic-view",
    "PL-MSR": "monotonic-snapshot-read",
    "PL-CS": "cursor-stability",
    "PL-2+": "consistent-view",
    "PL-FCV": "forward-consistent-view",
    "PL-2.99": "repeatable-read",
    "PL-3U": "update-serializable",
    "PL-SI": "snapshot-isolation",
    "PL-3": "serializable",
    "PL-SS": "strict-serializable",
    "strong-session-PL-1": "strong-session-read-uncommitted",
    "strong-session-PL-2": "strong-session-read-committed",
    "strong-PL-1": "strong-read-uncommitted",
    "strong-PL-2": "strong-read-committed",
    "causal-cerone": "causal",
    "1SR": "serializable",
    "view-serializable": "serializable",
    "session-serializable": "strong-session-serializable",
    "conflict-serializable": "serializable",
    "strong-serializable": "strict-serializable",
}
"""Adya's and Elle's names. With unique values, view and conflict serializability are treated as the same."""

FORBIDS: Final[Mapping[str, tuple[str, ...]]] = {
    "read-uncommitted": ("G0", "duplicate-elements", "garbage-read", "ignored-condition"),
    "read-committed": ("G1",),
    "cursor-stability": ("lost-update",),
    "consistent-view": ("G-single",),
    "monotonic-atomic-view": ("non-monotonic-view",),
    "read-atomic": ("internal", "future-read", "fractured-read"),
    "causal": ("causality-violation",),
    "prefix": ("inconsistent-prefix",),
    "strong-session-read-atomic": ("fractured-read-process",),
    "strong-session-causal": ("causality-violation-process",),
    "update-atomic": ("lost-update",),
    "parallel-snapshot-isolation": ("G-single",),
    "repeatable-read": ("G2-item", "lost-update"),
    "snapshot-isolation": ("G-nonadjacent",),
    "serializable": ("G2",),
    "strong-session-read-uncommitted": ("G0-process",),
    "strong-session-read-committed": ("G1c-process",),
    "strong-session-snapshot-isolation": ("G-nonadjacent-process",),
    "strong-session-serializable": ("G2-process",),
    "strong-read-uncommitted": ("G0-realtime",),
    "strong-read-committed": ("G1c-realtime",),
    "strong-snapshot-isolation": ("G-nonadjacent-realtime",),
    "strict-serializable": ("G2-realtime",),
}
"""The anomalies that each level forbids in addition to those that the weaker levels forbid."""

FORBIDS_SOME: Final[Mapping[str, tuple[str, ...]]] = {
    "monotonic-view": ("G-single",),
    "monotonic-snapshot-read": ("G-single",),
    "cursor-stability": ("G-single",),
    "update-atomic": ("G-single",),
    "forward-consistent-view": ("G-nonadjacent",),
    "update-serializable": ("G-nonadjacent", "G2-item"),
}
"""Cycle kinds that a level forbids only in some cases. Finding one makes the verdict unknown."""

# Cycles in the dependency graph, by their edges (ww: write-write, wr: write-read, rw: read-write):
#   G0: only ww.  G1c: ww and wr.  G-single: exactly one rw.  G-nonadjacent: no two rw in a row.  G2-item, G2: any rw.
_MORE_GENERAL_CYCLES: Final[Mapping[str, tuple[str, ...]]] = {
    "G0": ("G1c",),
    "G1c": (),
    "G-single": ("G-nonadjacent",),
    "G-nonadjacent": ("G2-item",),
    "G2-item": ("G2",),
    "G2": (),
}
"""Maps each kind of cycle to the next more general kinds."""
PROCESS: Final = "-process"
REALTIME: Final = "-realtime"

FORMS: Final = ("", PROCESS, REALTIME)
"""The suffixes of a cycle that uses only data dependencies, also process order, and also real-time order."""
_OTHER_IMPLICATIONS: Final[dict[str, tuple[str, ...]]] = {
    "G1": (),
    "G1a": ("G1",),
    "G1b": ("G1",),
    "incompatible-order": ("G1a",),  # it exposes a version that was never installed
    "dirty-update": ("G1a",),
    "future-read": ("G1c",),  # a cycle of one transaction
    "lost-update": ("G2-item",),
    "internal": (),
    "duplicate-elements": (),
    "cyclic-versions": ("G1c",),  # they imply a cycle of wr edges
    "garbage-read": (),
    "ignored-condition": (),
    "non-monotonic-view": ("G-single",),
    "fractured-read": ("G-single",),
    "causality-violation": ("G-single",),
    "inconsistent-prefix": ("G-nonadjacent",),
    "fractured-read-process": ("G-single-process",),
    "causality-violation-process": ("G-single-process",),
}
"""Maps each remaining anomaly to the next more general ones. G1a is an aborted read, and G1b an intermediate read."""


def _cycle_implications() -> dict[str, tuple[str, ...]]:
    """Generalizes each cycle in its kind and in its suffix: G0-process implies G1c-process and G0-realtime."""
    table: dict[str, tuple[str, ...]] = {}
    for suffix in FORMS:
        for kind, general_kinds in _MORE_GENERAL_CYCLES.items():
            table[kind + suffix] = tuple(general_kind + suffix for general_kind in general_kinds)
    for kind in _MORE_GENERAL_CYCLES:
        table[kind] += (kind + PROCESS,)
        table[kind + PROCESS] += (kind + REALTIME,)
    table["G1c"] += ("G1",)
    return table


IMPLIES: Final[Mapping[str, tuple[str, ...]]] = _cycle_implications() | _OTHER_IMPLICATIONS
"""Maps each anomaly to the more general anomalies of which it is a special case."""


def canonical_model(name: str) -> str:
    """Resolves an alias of an isolation level. Raises ValueError for an unknown name."""
    name = name.removeprefix(":")  # Elle writes levels as Clojure keywords
    spelled = re.sub("[ _]", "-", name.lower())  # SQL writes READ COMMITTED
    model = ALIASES.get(name, ALIASES.get(spelled, spelled))
    if model not in WEAKER_LEVELS:
        raise ValueError(f"{name!r} is not a known consistency model; choose from: {', '.join(sorted(WEAKER_LEVELS))}")
    return model


@cache
def implied(anomaly: str) -> frozenset[str]:
    """Returns the anomaly and all its generalizations."""
    return frozenset(_closure([anomaly], IMPLIES))


def ruled_out(anomalies: Iterable[str]) -> set[str]:
    """Returns the levels that forbid any of the anomalies."""
    generalizations = _closure(anomalies, IMPLIES)
    return {model for model in WEAKER_LEVELS if generalizations & forbidden(model)}


@cache
def forbidden(model: str) -> frozenset[str]:
    """Returns the anomalies forbidden by a level or by any weaker one."""
    levels = _closure([model], WEAKER_LEVELS)
    return frozenset(anomaly for level in levels for anomaly in FORBIDS.get(level, ()))


def implies(model: str, other: str) -> bool:
    """Returns True if every history that satisfies `model` also satisfies `other`."""
    return other in _closure([model], WEAKER_LEVELS)


def partly_forbidden(model: str, anomalies: Iterable[str]) -> list[str]:
    """Returns the anomalies that the level forbids only in some cases."""
    return sorted(set(anomalies) & set(FORBIDS_SOME.get(model, ())))


def strongest(models: Iterable[str]) -> set[str]:
    """Returns the levels that no other given level implies."""
    levels = set(models)
    return levels.difference(*map(_strictly_weaker, levels))


def weakest(models: Iterable[str]) -> set[str]:
    """Returns the levels that imply no other given level."""
    levels = set(models)
    return {level for level in levels if levels.isdisjoint(_strictly_weaker(level))}


def _strictly_weaker(level: str) -> set[str]:
    return _closure([level], WEAKER_LEVELS) - {level}


def not_ruled_out(anomalies: Iterable[str]) -> set[str]:
    """Returns the strongest levels that allow all the anomalies."""
    return strongest(set(WEAKER_LEVELS) - ruled_out(anomalies))


def _closure(begin: Iterable[str], table: Mapping[str, tuple[str, ...]]) -> set[str]:
    """Returns the names in `begin`, and all that can be reached from them through the table."""
    seen: set[str] = set()
    waiting = list(begin)
    while waiting:
        name = waiting.pop()
        if name not in seen:
            seen.add(name)
            waiting += table[name]
    return seen
