"""Keeps what a subscriber that joins late needs to draw the last hour of a run."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Any, Final

KEPT_S: Final = 3600
STATUS_INTERVAL_S: Final = 30
"""A status has the statistics of the last minute, so while no role changes, few of them need to be kept."""


class RecentTimeline:
    def __init__(self) -> None:
        self._events: deque[Mapping[str, Any]] = deque()
        self.status: Mapping[str, Any] | None = None
        """The latest status, in full."""

    @property
    def events(self) -> list[Mapping[str, Any]]:
        return list(self._events)

    def observe(self, event: Mapping[str, Any]) -> None:
        if event["event"] == "fault":
            self._events.append(event)
        elif status := event.get("status"):
            self.status = status
            self._add_status(status)

    def _add_status(self, status: Mapping[str, Any]) -> None:
        events, now_s = self._events, status["at_s"]
        while events and events[-1]["at_s"] > now_s:  # a simulation was rewound
            events.pop()
        while events and events[0]["at_s"] < now_s - KEPT_S - STATUS_INTERVAL_S:
            events.popleft()
        last = next(
            (each for each in reversed(events) if each["event"] == "status"), dict[str, Any](at_s=0, nodes=None)
        )
        nodes = [{name: node.get(name) for name in ("name", "role", "term")} for node in status["nodes"]]
        if nodes != last["nodes"] or now_s - last["at_s"] >= STATUS_INTERVAL_S:
            seconds = [each for each in status["seconds"] if each["at_s"] >= last["at_s"] - 1]
            events.append(
                {"event": "status", "at_s": now_s, "nodes": nodes, "faults": status["faults"], "seconds": seconds}
            )
