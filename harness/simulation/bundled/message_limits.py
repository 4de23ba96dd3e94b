"""Checks that the bundled node's messages respect its size settings."""

from __future__ import annotations

from typing import Any, Final

from raftstorm.node_image.raft.messages import AppendEntries, InstallSnapshot

RULE: Final = "messages-respect-limits"


def describe_excess(message: object, config: Any) -> str | None:
    """Describes how a message exceeds a limit, if it does. A single entry may have any size."""
    if type(message) is InstallSnapshot:
        sizes = {"snapshot_chunk_bytes": len(message.data)}
    elif type(message) is AppendEntries and len(entries := message.entries) > 1:
        sizes = {
            "max_entries_per_message": len(entries),
            "max_bytes_per_message": sum(len(entry.data) for entry in entries),
        }
    else:
        return None
    for setting, size in sizes.items():
        if size > (limit := getattr(config, setting, size)):  # older releases lack some settings
            return f"an {type(message).__name__} of size {size}, although {setting} is {limit}"
    return None
