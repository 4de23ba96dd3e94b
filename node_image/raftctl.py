"""raftctl: a command-line client for a single node.

    python3 -m node_image.raftctl --connect 127.0.0.1:8000 write k 5
    python3 -m node_image.raftctl --connect 127.0.0.1:8000 cas k 5 6
    python3 -m node_image.raftctl --connect 127.0.0.1:8000 read k --mode sequential --min-index 12
    python3 -m node_image.raftctl --connect 127.0.0.1:8000 acquire lock --ttl-ms 5000
    python3 -m node_image.raftctl --connect 127.0.0.1:8000 txn '["r", "k", null]' '["add", "n", 1]'
    python3 -m node_image.raftctl --connect 127.0.0.1:8000 status
    python3 -m node_image.raftctl --connect 127.0.0.1:8000 state
    python3 -m node_image.raftctl --connect 127.0.0.1:8000 members
    python3 -m node_image.raftctl --connect 127.0.0.1:8000 reconfigure n1 n2 n4 --learners n5
    python3 -m node_image.raftctl --connect 127.0.0.1:8000 transfer n2

Values, elements and steps are parsed as JSON, or else taken as strings. The response is printed as one JSON line.
Requests are never retried. Exit codes: 0 success (including a cas that did not match), 1 definite failure, 2 unknown
outcome, 3 node unreachable. The protocol is described in docs/internals/client-protocol.md.
"""

from __future__ import annotations

import argparse
import json
import socket
import sys
from collections.abc import Sequence
from typing import Any, Final, NoReturn

EXIT_OK: Final = 0
EXIT_REFUSED: Final = 1
EXIT_UNKNOWN: Final = 2
EXIT_UNREACHABLE: Final = 3


class Unreachable(Exception):
    """The client could not connect to a node, so the request was not sent."""


class NoResponse(Exception):
    """The request was sent, but no response arrived."""


def send_request(host: str, port: int, request: dict[str, Any], timeout_s: float) -> dict[str, Any]:
    """Sends one request and returns the response. Raises Unreachable or NoResponse."""
    try:
        connection = socket.create_connection((host, port), timeout=timeout_s)
    except OSError as error:
        raise Unreachable(f"cannot connect to {host}:{port}: {error.strerror or error}") from None
    with connection, connection.makefile("rwb") as stream:
        _expect_hello(stream, f"{host}:{port}")
        try:
            stream.write(json.dumps({"id": 1, **request}).encode() + b"\n")
            stream.flush()
            response = json.loads(stream.readline())
        except (OSError, ValueError) as error:
            raise NoResponse(f"no response from {host}:{port}: {_reason(error)}") from None
    assert isinstance(response, dict)
    return response


def _expect_hello(stream: Any, address: str) -> None:
    try:
        hello = json.loads(stream.readline())
        if hello["hello"] != "raftstorm":
            raise ValueError
    except (OSError, ValueError, KeyError, TypeError):
        raise Unreachable(f"no raftstorm greeting from {address}") from None


def _reason(error: Exception) -> str:
    return "timed out" if isinstance(error, TimeoutError) else "the connection was closed"


class _RaisingParser(argparse.ArgumentParser):
    """A parser that raises ValueError instead of printing and exiting."""

    def error(self, message: str) -> NoReturn:
        raise ValueError(message)

    def print_help(self, file: Any = None) -> None:
        self.error(" ".join(self.format_usage().split()))


def request(words: Sequence[str]) -> dict[str, Any]:
    """Converts command-line words such as `["read", "k"]` to a request. Raises ValueError."""
    options = _parser(_RaisingParser).parse_args(words)
    parsed: dict[str, Any] = options.request(options)
    return parsed


def main(arguments: list[str] | None = None) -> int:
    options = _parser().parse_args(arguments)
    host, port = options.connect
    try:
        response = send_request(host, port, options.request(options), options.timeout)
    except Unreachable as error:
        return _fail(str(error), EXIT_UNREACHABLE)
    except NoResponse as error:
        read_only = options.op in ("read", "status", "state", "members")
        return _fail(
            f"{error}{'' if read_only else '; it may have happened'}", EXIT_REFUSED if read_only else EXIT_UNKNOWN
        )
    response.pop("id", None)
    if options.op == "members" and response.get("ok"):
        response = {field: response[field] for field in ("ok", "leader", "voters", "outgoing", "learners")}
    print(json.dumps(response))
    if response.get("ok"):
        return EXIT_OK
    return EXIT_REFUSED if response.get("definite") else EXIT_UNKNOWN


def _fail(message: str, code: int) -> int:
    print(f"raftctl: {message}", file=sys.stderr)
    return code


def _parser(kind: type[argparse.ArgumentParser] = argparse.ArgumentParser) -> argparse.ArgumentParser:
    parser = kind(prog="raftctl", description="Send a request to one raftstorm node.")
    parser.add_argument("--connect", type=_address, default=("127.0.0.1", 8000), metavar="HOST:PORT")
    parser.add_argument(
        "--timeout", type=float, default=10.0, metavar="SECONDS", help="timeout for each network operation (default 10)"
    )
    commands = parser.add_subparsers(dest="op", required=True)
    read = commands.add_parser("read", help="read a key")
    read.add_argument("key", nargs="+", help="keys to read; multiple keys are read at the same log index")
    read.add_argument("--contains", type=_value, metavar="ELEMENT", help="test whether the set contains this element")
    read.add_argument("--mode", choices=("linearizable", "lease", "sequential", "stale"), default="linearizable")
    read.add_argument(
        "--min-index", type=int, default=0, help="for sequential reads, wait until this log index is applied"
    )
    read.set_defaults(request=_read)
    for op, (help_text, *fields) in COMMANDS.items():
        _add_command(commands.add_parser(op, help=help_text), fields)
    status = commands.add_parser("status", help="show the node's role, term and log indexes")
    status.set_defaults(request=lambda options: {"op": "status"})
    state = commands.add_parser("state", help="show digests of the state machine, for comparing nodes")
    state.set_defaults(request=lambda options: {"op": "state"})
    _add_administration(commands)
    return parser


def _add_administration(commands: Any) -> None:
    members = commands.add_parser("members", help="show the leader, voters and learners known to the node")
    members.set_defaults(request=lambda options: {"op": "status"})
    reconfigure = commands.add_parser("reconfigure", help="change the voters and learners (leader only)")
    reconfigure.add_argument("voters", nargs="+", metavar="NODE", help="all voters after the change")
    reconfigure.add_argument("--learners", nargs="+", default=[], metavar="NODE", help="all learners after the change")
    reconfigure.set_defaults(
        request=lambda options: {"op": "reconfigure", "voters": options.voters, "learners": options.learners}
    )
    transfer = commands.add_parser("transfer", help="transfer leadership to another voter (leader only)")
    transfer.add_argument("to", metavar="NODE")
    transfer.set_defaults(request=lambda options: {"op": "transfer", "to": options.to})


COMMANDS: Final[dict[str, tuple[str, ...]]] = {
    "write": ("set a key", "key", "value", "--ttl-ms"),
    "cas": ("set a key if it has the expected value", "key", "expected", "new"),
    "set-add": ("add an element to a set", "key", "element"),
    "set-remove": ("remove an element from a set", "key", "element"),
    "counter-add": ("add to a counter; the amount may be negative", "key", "amount"),
    "enqueue": ("append an element to a queue", "key", "element"),
    "dequeue": ("remove and return the oldest element of a queue", "key"),
    "drain": ("remove and return all elements of a queue", "key"),
    "acquire": ("acquire a lock and return its fencing token", "key", "--ttl-ms"),
    "release": ("release a lock by its token", "key", "token"),
    "generate": ("generate a unique id",),
    "txn": ("run steps atomically; each is a JSON list of operation, key and value", "steps"),
}
"""The help text and fields of each op that becomes a log entry. Fields with dashes are optional."""


def _add_command(command: argparse.ArgumentParser, fields: Sequence[str]) -> None:
    for field in fields:
        if field == "key":
            command.add_argument(field)
        elif field == "--ttl-ms":
            command.add_argument(field, type=int, help="expire after this many milliseconds")
        else:
            command.add_argument(field, type=_value, nargs="+" if field == "steps" else None)
    command.add_argument("--session", help="client session id; with --seq, a retried command takes effect only once")
    command.add_argument("--seq", type=int)
    names = [field.lstrip("-").replace("-", "_") for field in fields]
    command.set_defaults(request=lambda options: {"op": options.op, **_given(options, [*names, "session", "seq"])})


def _read(options: argparse.Namespace) -> dict[str, Any]:
    keys = {"keys": options.key} if len(options.key) > 1 else {"key": options.key[0]}
    fields = {"mode": options.mode, "min_index": options.min_index, "timeout_s": options.timeout}
    return {"op": "read", **keys, **_given(options, ["contains"]), **fields}


def _given(options: argparse.Namespace, names: Sequence[str]) -> dict[str, Any]:
    """Returns the named options, omitting optional ones that were not given. A required value may be null."""
    optional = ("ttl_ms", "session", "seq", "contains")
    values = {name: getattr(options, name) for name in names}
    return {name: value for name, value in values.items() if value is not None or name not in optional}


def _address(text: str) -> tuple[str, int]:
    host, colon, port = text.rpartition(":")
    if not colon or not host or not port.isdecimal():
        raise argparse.ArgumentTypeError(f"{text!r} is not HOST:PORT")
    return host.strip("[]"), int(port)


def _value(text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        return text


if __name__ == "__main__":
    sys.exit(main())
