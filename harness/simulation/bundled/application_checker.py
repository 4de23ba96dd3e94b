"""Routes observations to the invariants of the bundled node's key-value store and client protocol."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftstorm.harness.simulation.bundled.expiry_checker import ExpiryChecker
from raftstorm.harness.simulation.bundled.response_checker import ResponseChecker
from raftstorm.harness.simulation.bundled.snapshot_checker import SnapshotChecker
from raftstorm.harness.simulation.interface import Ledger
from raftstorm.harness.simulation.rules.definite_failures import DefiniteFailureChecker
from raftstorm.node_image.raft import Entry, Snapshot


class KeyValueChecker:
    """Implements `ApplicationChecker` for the bundled node."""

    def __init__(self, ledger: Ledger, session_ttl_entries: int) -> None:
        self._responses = ResponseChecker(ledger.note, ledger.committed, ledger.has_stored)
        self._failures = DefiniteFailureChecker(ledger.note, ledger.committed)
        self._expiry = ExpiryChecker(ledger.note, ledger.fastest_clock)
        self._snapshots = SnapshotChecker(ledger.fail, ledger.committed)
        self._session_ttl_entries = session_ttl_entries

    def on_request(self, node: str, connection: int, request: dict[str, Any]) -> None:
        self._responses.on_request(node, connection, request)
        self._failures.on_request(node, connection, request)

    def on_request_handled(self) -> None:
        self._failures.on_request_handled()

    def on_propose(self, positions: Sequence[tuple[int, int]]) -> None:
        self._failures.on_propose(positions)

    def on_commit(self, entry: Entry, now: int) -> None:
        self._responses.on_commit(entry)
        self._expiry.on_commit(entry, now)

    def on_snapshot(self, node: str, snapshot: Snapshot) -> None:
        self._snapshots.on_snapshot(node, snapshot, self._session_ttl_entries)

    def on_response(self, node: str, applied: int, connection: int, response: dict[str, Any]) -> None:
        self._failures.on_response(node, connection, response)
        self._responses.on_response(node, applied, connection, response)
