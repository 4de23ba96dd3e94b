"""What a fault does to its targets.

A fault declares its effects, and each of its events in the history records them. Checkers, cause rules and reports read
those and never a fault's name, so they treat a plug-in's fault like the built-in one with the same effects.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from raftstorm.checkers.events import FINAL_RESTART, Event


class Effect(StrEnum):
    STOPS_PROCESS = "stops-process"
    """The targets' servers crash when the fault begins, and start again when it is healed."""
    RESTARTS_PROCESS = "restarts-process"
    """While the fault is active, servers may crash and start again at times that the history does not show."""
    PAUSES_PROCESS = "pauses-process"
    """The targets' servers keep their state, but do not run until the fault is healed."""
    LOSES_UNSYNCED_DATA = "loses-unsynced-data"
    """The targets lose what they wrote to their disks but did not sync."""
    IMPAIRS_DISK = "impairs-disk"
    """The targets' disks misbehave. A server may exit because of that, and is then started when the fault is healed."""
    DAMAGES_FILES = "damages-files"
    """Data that the targets had synced may be changed or lost."""
    REPLACES_NODE = "replaces-node"
    """The targets come back as new members with empty disks."""
    CHANGES_MEMBERSHIP = "changes-membership"
    """The members or their roles change, so the history does not show which nodes can vote."""
    CHANGES_VERSION = "changes-version"
    """The targets start with another executable or image, and keep it after the fault (version_changes.py)."""
    CUTS_LINKS = "cuts-links"
    """Nothing passes over the links that the begin event lists under `cut`, such as "n1->n2"."""
    IMPAIRS_LINKS = "impairs-links"
    """Packets are delayed, lost, duplicated or corrupted on the links that the begin event lists under `links`."""
    CUTS_CLIENTS = "cuts-clients"
    """Requests or responses between clients and nodes are held up or lost."""
    SKEWS_CLOCK = "skews-clock"
    """The targets' clocks are wrong."""


Effects = frozenset[Effect]

CHILD: Final = "child"
"""The detail that marks a fault which kills only a child process."""
SILENT: Final = "silent"
"""The detail that marks a fault whose connections die without a reset."""

CRASHES: Final[Effects] = frozenset({Effect.STOPS_PROCESS, Effect.RESTARTS_PROCESS, Effect.IMPAIRS_DISK})
"""A server may exit because of a fault that has any of these effects."""
ABSENCES: Final[Effects] = frozenset({Effect.PAUSES_PROCESS, Effect.CUTS_LINKS})
"""These keep a node away from the others, and leave its memory intact."""
OUTAGES: Final[Effects] = CRASHES | ABSENCES
ASSUMED: Final[Effects] = frozenset({Effect.RESTARTS_PROCESS, Effect.DAMAGES_FILES})
"""The effects of a fault that declares none. They are those that keep a checker from blaming a correct system."""

_IMPLIED_BY_NAME: Final = {
    "clock": {Effect.SKEWS_CLOCK},
    "cpu": set(),
    "disk": {Effect.IMPAIRS_DISK, Effect.DAMAGES_FILES},
    "kill": {Effect.STOPS_PROCESS},
    "membership": {Effect.CHANGES_MEMBERSHIP},
    "memory": {Effect.STOPS_PROCESS},
    "packets": {Effect.IMPAIRS_LINKS},
    "partition": {Effect.CUTS_LINKS},
    "pause": {Effect.PAUSES_PROCESS},
    "power": {Effect.STOPS_PROCESS, Effect.LOSES_UNSYNCED_DATA},
    "replace": {Effect.STOPS_PROCESS, Effect.REPLACES_NODE, Effect.CHANGES_MEMBERSHIP},
    "reset": set(),
    "restart": {Effect.RESTARTS_PROCESS},
    "trigger": {Effect.RESTARTS_PROCESS, Effect.CHANGES_MEMBERSHIP},
    FINAL_RESTART: {Effect.STOPS_PROCESS},
}
"""The effects of a fault whose events have no `effects`, as in a history that was exported or written by hand."""
_HARMLESS_SHAPES: Final = ("slow", "full", "write-fails", "sync-fails", "read-fails")
"""The shapes of disk fault that leave the stored data intact."""
_KNOWN: Final = tuple(Effect)


def effects_of(event: Event) -> Effects:
    """Returns the effects of the fault to which a nemesis event belongs, or none for another event, such as a note."""
    declared = declared_effects(event)
    if declared is None:
        return frozenset() if event.fault is None else ASSUMED
    return declared


def declared_effects(event: Event) -> Effects | None:
    """Returns the effects of an event's fault, or None if they are undeclared or include an unknown effect."""
    if event.effects is not None:
        readable = isinstance(event.effects, list | tuple) and all(name in _KNOWN for name in event.effects)
        return frozenset(map(Effect, event.effects)) if readable else None
    if event.f not in _IMPLIED_BY_NAME:
        return None
    intact = isinstance(event.value, dict) and event.value.get("shape") in _HARMLESS_SHAPES
    return frozenset(_IMPLIED_BY_NAME[event.f]) - ({Effect.DAMAGES_FILES} if intact else set())


def is_maintenance(kind: str, effects: Effects) -> bool:
    """Returns True for a system's own fault that disturbs nothing, unlike the built-in ones that have no effects."""
    return not effects and kind not in _IMPLIED_BY_NAME


def declaration_advice(kind: str) -> str:
    """Explains that a check is weaker because a fault declares no effects, and how to declare them."""
    return f"The fault {kind} declares no effects, so the worst is assumed: set its `effects` attribute."
