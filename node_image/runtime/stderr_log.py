"""The human-readable log on stderr, with timestamps from the process's own wall clock."""

from __future__ import annotations

import logging
import sys
from typing import Any, Final

_ELECTIONS: Final = logging.getLogger("raft")
_STORAGE: Final = logging.getLogger("storage")


def set_up_log(node: str, level: int) -> None:
    logging.basicConfig(
        stream=sys.stderr,
        level=level,
        force=True,
        format=f"%(asctime)s.%(msecs)03d {node} %(levelname)-7s %(name)s: %(message)s",
        datefmt="%Y-%m-%d %H:%M:%S",
    )


def log_role(record: dict[str, Any]) -> None:
    """Logs a trace record if it is a start, a stop or a role change."""
    match record["event"], record["role"]:
        case "role", "follower":
            leader = record["leader"] or "no leader yet"
            _ELECTIONS.info("term %d: follows %s, log ends at %d", record["term"], leader, record["last_index"])
        case "role", role:
            _ELECTIONS.info("term %d: %s, log ends at %d", record["term"], role, record["last_index"])
        case "start" | "stop" as event, _:
            _ELECTIONS.info("%s: term %d, applied %d", event, record["term"], record["applied"])


def log_truncation(file: str, size: int) -> None:
    """Logs that recovery truncated a partially written tail of the log."""
    _STORAGE.info("truncated the torn tail of %s at byte %d", file, size)
