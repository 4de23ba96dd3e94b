"""Display names for the phases of a run. Their stored names are part of run.json and of the control protocol."""

from __future__ import annotations

from typing import Final

_LABELS: Final = {
    "waiting for a leader": "waiting for the cluster",  # not every system has a leader
    "peace": "fault-free period",
    "probing": "checking liveness",
    "coming to rest": "final checks",
    "keeping traffic": "collecting traffic",
    "judging": "checking the history",
    "over": "ended",
}


def phase_label(name: str) -> str:
    return _LABELS.get(name, name)
