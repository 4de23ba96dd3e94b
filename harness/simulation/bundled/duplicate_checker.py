"""Checks that commands take effect at most once, whether or not a client could notice a second execution.

Writing a value again, or adding an element to a set again, is usually invisible in the history. So commands without a
session are counted in the log, and the responses to commands with a session are compared with each other.
"""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from raftstorm.harness.simulation.interface import Report
from raftstorm.node_image.raft import Entry, EntryKind
from raftstorm.node_image.replica.command import encode
from raftstorm.node_image.replica.requests import COMMANDS, BadRequest, parse_command

EXECUTED_ERRORS: Final = frozenset({"wrong-type", "out-of-range", "held", "not-held", "condition-failed"})
"""Errors that are the result of executing a committed command."""
RESULT_FIELDS: Final[tuple[str, ...]] = ("index", "error", "value", "matched", "token")


class DuplicateChecker:
    def __init__(self, note: Report) -> None:
        self._note = note
        self._requested: dict[bytes, dict[str, Any]] = {}
        """A request for each distinct command without a session."""
        self._requests: Counter[bytes] = Counter()
        self._entries: dict[bytes, list[int]] = {}
        self._results: dict[tuple[str, int], dict[str, Any]] = {}
        """The first result of each command with a session."""

    def on_request(self, request: dict[str, Any]) -> None:
        if "session" in request or request["op"] not in COMMANDS:
            return
        try:
            data = encode(parse_command(request))
        except (BadRequest, ValueError):
            return
        self._requested[data] = request
        self._requests[data] += 1

    def on_commit(self, entry: Entry) -> None:
        request = self._requested.get(entry.data)
        if request is None or entry.kind is not EntryKind.COMMAND:
            return
        indexes = self._entries.setdefault(entry.data, [])
        indexes.append(entry.index)
        if len(indexes) > (requests := self._requests[entry.data]):
            command = " of ".join(filter(None, [request["op"], request.get("key")]))
            what = (
                f"entry {entry.index} repeats the {command} in entry {indexes[-2]}: the log holds it {len(indexes)} "
                f"times, and clients sent it {'once' if requests == 1 else f'{requests} times'}"
            )
            self._note("commands-execute-once", what, index=entry.index, first=indexes[-2])

    def on_response(self, node: str, request: dict[str, Any], response: dict[str, Any]) -> None:
        if "session" not in request or not (response.get("ok") or response.get("error") in EXECUTED_ERRORS):
            return
        result = {name: response[name] for name in RESULT_FIELDS if name in response}
        first = self._results.setdefault((request["session"], request["seq"]), result)
        if first != result:
            what = (
                f"{node} responds to a retry of request {request['seq']} of session {request['session']} with "
                f"{result!s:.120}, but an earlier attempt got {first!s:.120}"
            )
            self._note("retries-take-effect-once", what, node=node)
