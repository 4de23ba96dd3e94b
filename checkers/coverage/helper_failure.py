"""Limits a run's evidence to what was recorded before a helper failure of the harness."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final

import msgspec

from raftstorm.checkers.checker import Recording

ERROR_REPORT_LINES: Final = 100
"""The length that is assumed for the report of one error, with its stack trace."""
_DEAD_MOUNT: Final = re.compile(r"(endpoint is|socket) not connected|connection abort|ENOTCONN", re.IGNORECASE)


class HelperFailure(msgspec.Struct, frozen=True):
    """The failure of a helper process or container, as stored in run.json."""

    intact_until: int
    """The last time of the run at which all helpers are known to have worked."""
    disk_of: str | None = None
    """The node whose faulty disk failed, if that was the helper failure."""

    def evidence_before(self, recording: Recording) -> Recording:
        events = [event for event in recording.history.events if event.time < self.intact_until]
        return replace(
            recording,
            history=replace(recording.history, events=events),
            statuses=[poll for poll in recording.statuses if poll["time"] < self.intact_until],
            logs={node: _log_before(log) if node == self.disk_of else log for node, log in recording.logs.items()},
        )


def _log_before(log: str) -> str:
    """Returns the lines well before the first error of a dead mount, or none, since a log's times are unknown."""
    error = _DEAD_MOUNT.search(log)
    return "".join(log[: error.start()].splitlines(keepends=True)[:-ERROR_REPORT_LINES]) if error else ""
