"""The run options that runs, searches, nights and reproducers stored up to release 0.15."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

RENAMED_OPTIONS: Final = {
    "expect": "guarantee",
    "judge-reads": "check-reads-as",
    "judge-time-limit": "check-timeout",
    "least-served": "min-availability",
    "longest-gap": "max-outage",
    "longest-recovery": "max-recovery",
    "steered": "interactive",
    "unattended": "idle-timeout",
}
"""The stored keys kept the names of the first release after the flags had been renamed."""


def rename_options(options: Mapping[str, Any]) -> dict[str, Any]:
    return {RENAMED_OPTIONS.get(key, key): value for key, value in options.items()}
