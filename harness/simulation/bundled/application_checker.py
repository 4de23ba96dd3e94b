"""The invariants of the bundled node's key-value store and client protocol."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, cast

from raftstorm.harness.simulation.bundled.snapshot_checker import SnapshotChecker, machine_of
from raftstorm.harness.simulation.interface import LEADER, Ledger, NodeSettings, Problem, Report
from raftstorm.harness.simulation.rules.definite_failures import DefiniteFailureChecker
from raftstorm.node_image.driver.config import NodeConfig
from raftstorm.node_image.driver.node import Node
from raftstorm.node_image.raft import Entry, EntryKind, Snapshot
from raftstorm.node_image.raft.messages import AppendEntries, InstallSnapshot
from raftstorm.node_image.replica.command import Command, Operation, decode, encode
from raftstorm.node_image.replica.requests import COMMANDS, BadRequest, parse_command
from raftstorm.node_image.storage import SNAPSHOT_FILE, Corrupt, recover

RESPONDS: Final = "requests-get-responses"

EXECUTED_ERRORS: Final = frozenset({"wrong-type", "out-of-range", "held", "not-held", "condition-failed"})
"""Errors that are the result of executing a committed command."""
RESULT_FIELDS: Final[tuple[str, ...]] = ("index", "error", "value", "matched", "token")

BEGIN: Final = frozenset({Operation.WRITE, Operation.ACQUIRE})
"""The operations whose second argument is a time to live in milliseconds."""
NS_IN_MS: Final = 1_000_000

RULE: Final = "messages-respect-limits"

RELEASED: Final = "resources-are-released"
MAX_TTL_MS: Final = 5_000
"""Longer times to live may legitimately outlast the wait for quiescence."""

_LEASE: Final = "lease"
"""A read of this mode may be answered by another node, the leader."""


class KeyValueChecker:
    """Checks the key-value store and client protocol of the bundled node."""

    def __init__(self, ledger: Ledger, config: NodeSettings) -> None:
        self._note = ledger.note
        self._responses = ResponseChecker(ledger.note, ledger.committed, ledger.has_stored)
        self._failures = DefiniteFailureChecker(ledger.note, ledger.committed)
        self._duplicates = DuplicateChecker(ledger.note)
        self._expiry = ExpiryChecker(ledger.note, ledger.fastest_clock)
        self._snapshots = SnapshotChecker(ledger.fail, ledger.committed, cast(NodeConfig, config))
        self._config = config
        self._open: dict[tuple[str, int], dict[int, dict[str, Any]]] = {}
        """The requests without a response, by node and connection and then by id."""

    def on_request(self, node: str, connection: int, request: dict[str, Any]) -> None:
        self._responses.on_request(node, connection, request)
        self._failures.on_request(node, connection, request)
        if type(request.get("op")) is str:
            self._duplicates.on_request(request)
        if type(request.get("id")) is int:
            self._open.setdefault((node, connection), {})[request["id"]] = request

    def on_request_handled(self) -> None:
        self._failures.on_request_handled()

    def on_propose(self, positions: Sequence[tuple[int, int]]) -> None:
        self._failures.on_propose(positions)

    def on_send(self, node: str, message: Any) -> None:
        if (excess := describe_excess(message, self._config)) is not None:
            self._note(RULE, f"{node} sends {excess}", node=node)

    def on_commit(self, entry: Entry, now: int) -> None:
        self._responses.on_commit(entry)
        self._duplicates.on_commit(entry)
        self._expiry.on_commit(entry, now)

    def on_snapshot(self, node: str, snapshot: Snapshot) -> None:
        self._snapshots.on_snapshot(node, snapshot)

    def has_committed_state(self, node: Node) -> bool:
        return self._snapshots.has_committed_state(node.replica)

    def on_response(self, node: str, applied: int, connection: int, response: dict[str, Any]) -> None:
        self._failures.on_response(node, connection, response)
        self._responses.on_response(node, applied, connection, response)
        number, requests = response.get("id"), self._open.get((node, connection))
        if requests is None or type(number) is not int:
            return
        if (request := requests.pop(number, None)) is None:
            self._note(RESPONDS, f"{node} responds twice to request {number} of a connection", node=node)
        else:
            self._duplicates.on_response(node, request, response)

    def on_close(self, node: Node, connection: int) -> None:
        """Checks that a client which gave up waiting was not owed a response by the node."""
        name = node.raft.id
        for number, request in self._open.pop((name, connection), {}).items():
            index = self._failures.proposed_index(name, connection, number)
            if index is not None and index <= node.replica.applied:
                what = f"{name} has applied entry {index}, but never responded to the {request['op']} it proposed there"
                self._note(RESPONDS, what, node=name, index=index)

    def find_leftovers(self, node: Node, read_files: Callable[[], Mapping[str, bytes]]) -> Iterable[Problem]:
        return find_leftovers(node, read_files)


class DuplicateChecker:
    """Checks that commands take effect at most once, whether or not a client could notice a second execution.

    Writing a value again, or adding an element to a set again, is usually invisible in the history. So commands without
    a session are counted in the log, and the responses to commands with a session are compared with each other."""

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


# Checks that keys and locks do not expire before their time to live has passed.
#
# The leader that proposes an expiry has applied the entry that set it, so its timer cannot have started before the
# first node applied that entry.


class ExpiryChecker:
    """Checks that committed expiries are not premature, allowing for the rate of the `fastest` clock."""

    def __init__(self, note: Report, fastest: float) -> None:
        self._note = note
        self._fastest = fastest
        self._begun: dict[int, tuple[int, int]] = {}
        """Maps a log index to when its entry was first applied (ns) and its time to live (ms)."""

    def on_commit(self, entry: Entry, now: int) -> None:
        """Checks a newly committed entry. Called when the first node applies it."""
        if entry.kind is not EntryKind.COMMAND:
            return
        try:
            command = decode(entry.data)
        except (ValueError, TypeError):  # a modified node may use another encoding
            return
        if command.operation in BEGIN and command.second is not None:
            self._begun[entry.index] = (now, command.second)
        elif command.operation == Operation.EXPIRE and command.value in self._begun:
            began, ttl_ms = self._begun[command.value]
            lasted_ms = (now - began) / NS_IN_MS
            if lasted_ms * self._fastest < ttl_ms:
                what = (
                    f"entry {entry.index} expires {command.key} {lasted_ms:.0f} ms after entry {command.value} set "
                    f"a time to live of {ttl_ms} ms"
                )
                self._note("times-to-live-last", what, index=entry.index, began=command.value, ttl_ms=ttl_ms)


def describe_excess(message: object, config: Any) -> str | None:
    """Describes how a message exceeds a limit, if it does. A single entry may have any size."""
    if type(message) is InstallSnapshot:
        sizes = {"snapshot_chunk_bytes": len(message.data)}
    elif type(message) is AppendEntries and len(entries := message.entries) > 1:
        sizes = {
            "max_entries_per_message": len(entries),
            "max_bytes_per_message": sum(len(entry.data) for entry in entries),
        }
    else:
        return None
    for setting, size in sizes.items():
        limit = getattr(config, setting)
        if size > limit:
            return f"an {type(message).__name__} of size {size}, although {setting} is {limit}"
    return None


def find_leftovers(node: Node, read_files: Callable[[], Mapping[str, bytes]]) -> Iterator[Problem]:
    """Finds what an idle bundled node should have released: queued work, expired keys and sessions, old entries."""
    name, config = node.raft.id, node.config
    if node.raft.role == LEADER:
        machine = machine_of(node.replica)
        for session, *_, used in machine.sessions.dump():
            if (idle := node.replica.applied - used) > config.session_ttl_entries + 1:
                yield Problem(RELEASED, name, f"{name} keeps session {session}, which has been idle for {idle} entries")
                return
        for key, (index, ttl_ms) in machine.leases.items():
            if ttl_ms <= MAX_TTL_MS:
                what = f"{name} has not expired {key}, which entry {index} gave {ttl_ms} ms to live"
                yield Problem("deadlines-expire", name, what, index)
                return
    for counter, value in node.backlog().items():
        if value:
            yield Problem(RELEASED, name, f"{name} counts {value} {counter}")
    retained = node.replica.applied - node.raft.first_index + 1
    limit = config.snapshot_every_entries + config.trailing_entries
    if retained > limit:
        yield Problem(RELEASED, name, f"{name} keeps {retained} applied entries in memory, and the limit is {limit}")
    if (segment := _covered_segment(read_files())) is not None:
        yield Problem(RELEASED, name, f"{name} keeps {segment}, which its snapshot covers")


def _covered_segment(files: Mapping[str, bytes]) -> str | None:
    """Returns the oldest log segment if a snapshot has made it obsolete.

    Only that segment is read, because reading a whole log is slow."""
    segments = sorted(files.keys() - {SNAPSHOT_FILE})
    if SNAPSHOT_FILE not in files or len(segments) < 2:
        return None
    try:
        stored = recover({name: files[name] for name in (SNAPSHOT_FILE, segments[0])})
    except Corrupt:  # on its own, a segment that starts after the snapshot leaves a gap
        return None
    assert stored.snapshot is not None
    return segments[0] if stored.segments[0].last_index <= stored.snapshot.index else None


# Checks responses to clients against the committed log (docs/internals/client-protocol.md).
#
# A command's response names the committed entry that holds it, or for a retry the first such entry. A read names an
# index that its node has applied and that is not below the client's minimum.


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
