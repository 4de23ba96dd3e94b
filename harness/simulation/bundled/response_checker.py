"""Checks responses to clients against the committed log (docs/reference/client-protocol.md).

A command's response names the committed entry that holds it, or for a retry the first such entry. A read names an index
that its node has applied and that is not below the client's minimum.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from raftstorm.harness.simulation.interface import Report
from raftstorm.node_image.raft import Entry, EntryKind
from raftstorm.node_image.replica.command import Command, Operation, decode, encode
from raftstorm.node_image.replica.requests import COMMANDS, parse_command

_LEASE: Final = "lease"
"""A read of this mode may be answered by another node, the leader."""


class ResponseChecker:
    """Checks each successful response against the log.

    The `stored` callback returns whether any node stored a matching command at an index."""

    def __init__(
        self, note: Report, committed: Sequence[Any], stored: Callable[[int, Callable[[bytes], bool]], bool]
    ) -> None:
        self._note = note
        self._committed = committed
        self._stored = stored
        self._requests: dict[tuple[str, int, Any], dict[str, Any]] = {}
        self._first: dict[bytes, int] = {}
        """Each command, and the index of the first entry that holds it."""

    def on_commit(self, entry: Entry) -> None:
        if entry.kind is EntryKind.COMMAND:
            self._first.setdefault(entry.data, entry.index)

    def on_request(self, node: str, connection: int, request: dict[str, Any]) -> None:
        number, operation = request.get("id"), request.get("op")
        if type(number) is int and type(operation) is str and (operation == "read" or operation in COMMANDS):
            self._requests[node, connection, number] = request

    def on_response(self, node: str, applied: int, connection: int, response: dict[str, Any]) -> None:
        number = response.get("id")
        request = self._requests.pop((node, connection, number), None) if type(number) is int else None
        if request is None or not response.get("ok"):
            return
        if request["op"] == "read":
            self._check_read(node, applied, request, response["index"])
        else:
            self._check_command(node, request, response["index"])

    def _check_read(self, node: str, applied: int, request: dict[str, Any], index: int) -> None:
        mode = request.get("mode")
        if index > applied and mode != _LEASE:
            what = f"{node} tells a client that it reads at entry {index}, but has only applied the log up to {applied}"
            self._note("reads-tell-their-index", what, node=node, index=index, applied=applied)
        if mode == "sequential" and index < request.get("min_index", 0):
            what = f"{node} answers at entry {index} a client that has already seen entry {request['min_index']}"
            self._note("clients-never-go-back", what, node=node, index=index, min_index=request["min_index"])

    def _check_command(self, node: str, request: dict[str, Any], index: int) -> None:
        operation = request["op"]
        if index > len(self._committed):
            what = f"{node} answers a {operation} with entry {index}, which nobody has committed yet"
            self._note("answers-wait-for-commit", what, node=node, index=index, committed=len(self._committed))
            return
        entry: Entry = self._committed[index - 1].entry
        if entry.kind is not EntryKind.COMMAND or not _holds(entry.data, request):
            self._report_wrong_entry(node, request, entry)
        elif request.get("session") and (first := self._first[entry.data]) < index:
            what = (
                f"{node} lets request {request['seq']} of session {request['session']} take effect at entry {index}, "
                f"but it had already taken effect at entry {first}"
            )
            self._note("retries-take-effect-once", what, node=node, index=index, first=first)

    def _report_wrong_entry(self, node: str, request: dict[str, Any], entry: Entry) -> None:
        operation, details = request["op"], {"node": node, "index": entry.index, "entry_term": entry.term}
        if self._stored(entry.index, lambda data: _holds(data, request)):
            what = f"{node} answers a {operation} with the result of another leader's entry {entry.index}, which has "
            self._note("answers-are-of-the-own-entry", f"{what}overwritten the client's", **details)
        elif operation == "txn" and (part := _part(entry, request)):
            what = (
                f"{node} answers a transaction of {len(request['steps'])} steps with entry {entry.index}, which holds "
                f"{part} of them"
            )
            self._note("transactions-are-one-entry", what, **details, steps=part)
        else:
            what = f"{node} answers a {operation} that is not in the log, by its state at entry {entry.index}"
            self._note("the-log-decides", what, **details)


def _holds(data: bytes, request: dict[str, Any]) -> bool:
    """Returns whether an entry's command is this request."""
    if request.get("session"):
        command = decode(data)
        return (command.session, command.seq) == (request["session"], request["seq"])
    return data == encode(parse_command(request))


def _part(entry: Entry, request: dict[str, Any]) -> int:
    """Returns how many of the transaction's steps are in the entry."""
    if entry.kind is not EntryKind.COMMAND:
        return 0
    command: Command = decode(entry.data)
    if command.operation != Operation.TRANSACT or not all(step in request["steps"] for step in command.value):
        return 0
    return len(command.value)
