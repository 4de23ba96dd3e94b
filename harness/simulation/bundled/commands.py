"""Parses and describes the commands of the key-value store, for interactive use."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from raftstorm.node_image import raftctl
from raftstorm.node_image.replica.command import Operation, decode


def parse_request(words: Sequence[str]) -> dict[str, Any]:
    """Converts words such as `write x 5` to a client request. Raises ValueError."""
    return raftctl.request(words)


def is_command(request: Mapping[str, Any]) -> bool:
    """Returns True if the request becomes a log entry."""
    return request["op"] in raftctl.COMMANDS


def describe_command(data: bytes) -> str:
    """Returns a label such as 'write r1 = 5' for the data of a log entry."""
    command = decode(data)
    name = Operation(command.operation).name.lower().replace("_", " ")
    expected = f" if it is {command.second}" if command.operation == Operation.CAS else ""
    session = f"  (request {command.seq} of session {command.session})" if command.session else ""
    return " ".join(filter(None, [name, command.key, f"= {command.value}{expected}"])) + session
