"""Writes the trace file, which records the node's state for later checks (docs/internals/trace-format.md).

Records are infrequent (see `driver.tracer`) and written unbuffered, so `kill -9` loses none. `mono` is the true
CLOCK_MONOTONIC, even if the node's own clock is skewed.
"""

from __future__ import annotations

import json
import logging
import os
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from .system_clocks import true_monotonic_ns

log = logging.getLogger("trace")


class TraceFile:
    """Appends to the trace, which persists across restarts."""

    def __init__(self, path: Path | None) -> None:
        """Opens the trace file, or disables tracing if `path` is None. Raises OSError on failure."""
        self._pid = os.getpid()
        self._descriptor: int | None = None
        if path is not None:
            path.parent.mkdir(parents=True, exist_ok=True)
            self._descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o644)

    def write(self, records: Sequence[dict[str, Any]]) -> None:
        """Appends records. A write error is logged and disables tracing, but does not stop the node."""
        if self._descriptor is None or not records:
            return
        clocks = {"mono": true_monotonic_ns(), "wall": time.time_ns()}
        lines = [json.dumps({**clocks, **record, "pid": self._pid}, separators=(",", ":")) for record in records]
        try:
            os.write(self._descriptor, ("\n".join(lines) + "\n").encode())
        except OSError as error:
            log.error("tracing disabled after a write error: %s", error.strerror)
            self.close()

    def close(self) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None
