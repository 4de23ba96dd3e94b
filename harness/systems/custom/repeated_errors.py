"""Notices that a server keeps responding with the same error, so that a run need not wait for it to start."""

from __future__ import annotations

import re
import time
from typing import Any, Final

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import NotLeader
from raftstorm.results.storage.masking import mask

REPEATED_S: Final = 10.0
_STARTING: Final = re.compile(
    r"starting|initiali[sz]|loading|recover|\byet\b|not (ready|enough|served|accepting)|unavailable|down\b|try ?again"
    r"|time[d ]*out|leader",
    re.I,
)
_NO_BACKEND: Final = re.compile(r"connect|login|\bbackend\b|server", re.I)
"""That is all that a proxy can say about a server that is starting."""


class RepeatedErrors:
    def __init__(self) -> None:
        self._errors: dict[tuple[str, str], tuple[str, float, float]] = {}
        """By node and method, the error of the last call, and the first and the last time at which it came."""

    def observe(self, node: Node, method: str, client: Any, error: BaseException | None) -> None:
        """Only a client's `describe_error_response` can tell a response from a failed connection."""
        before, text = self._errors.pop((node.name, method), None), None
        while error and not text and not isinstance(error, NotLeader) and hasattr(client, "describe_error_response"):
            text, error = client.describe_error_response(error), error.__context__
        if text and not _STARTING.search(text) and not (node.proxy and _NO_BACKEND.search(text)):
            now_s = time.monotonic()
            self._errors[node.name, method] = text, before[1] if before and before[0] == text else now_s, now_s

    def describe(self, node: Node) -> str | None:
        for (name, _), (text, first_s, last_s) in self._errors.items():
            if name == node.name and last_s - first_s >= REPEATED_S:
                return f"{name} has responded with the same error for {REPEATED_S:g} s ({mask(text, foreign=True)})"
        return None
