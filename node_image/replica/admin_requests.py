"""Handles client requests for membership changes and leadership transfers, which only the leader accepts.

A change succeeds when an entry with exactly the requested configuration is applied, and a transfer when the target is
known to be the leader. If this node loses leadership before the outcome is known, the response is `leader-changed`,
because the next leader may still complete the request.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf
from typing import Final, NamedTuple

from ..raft import ChangeRefused, Configuration, Entry, Notice, NotLeader, Raft, Role
from ..raft.configurations import decode_configuration
from .pending_proposals import Client
from .requests import BadRequest
from .responses import Response, error_response

_ABANDONED: Final = {Notice.CHANGE_ABANDONED: "not-caught-up", Notice.TRANSFER_ABANDONED: "not-transferred"}


class _Change(NamedTuple):
    client: Client
    target: Configuration
    term: int


class _Transfer(NamedTuple):
    client: Client
    to: str
    term: int


class Administration:
    def __init__(
        self, raft: Raft, peers: frozenset[str] | None, wait_s: float, respond: Callable[[Client, Response], None]
    ) -> None:
        """Sets up request handling.

        `peers` lists the nodes that may become members, or is None to allow any. `wait_s` limits the wait for a new
        leader.
        """
        self._raft = raft
        self._peers = peers
        self._wait_s = wait_s
        self._respond = respond
        self._change: _Change | None = None
        self._transfer: _Transfer | None = None
        self.deadline = inf
        """The monotonic time at which to call `tick`: the deadline of the last transfer, finished or not."""

    # From clients

    def reconfigure(self, client: Client, target: Configuration, now: float) -> None:
        """Handles a client's request for a membership change. Raises BadRequest if it is invalid."""
        unknown = target.members - self._peers if self._peers is not None else frozenset()
        if unknown:
            raise BadRequest(f"no address is known for {', '.join(sorted(unknown))}")
        if self._try_begin(client, lambda: self._raft.reconfigure(target.voters, target.learners, now)):
            self._change = _Change(client, target, self._raft.term)

    def transfer(self, client: Client, to: str, now: float) -> None:
        """Handles a client's request for a leadership transfer. Raises BadRequest if it is invalid."""
        if self._try_begin(client, lambda: self._raft.transfer_leadership(to, now)):
            self.deadline = now + self._wait_s
            self._transfer = _Transfer(client, to, self._raft.term)

    def _try_begin(self, client: Client, begin: Callable[[], None]) -> bool:
        try:
            begin()
        except NotLeader as error:
            code = "no-leader" if error.leader is None else "not-leader"
            self._respond(client, error_response(code, definite=True, leader=error.leader))
        except ChangeRefused as error:
            self._respond(client, error_response(str(error), definite=True, leader=self._raft.leader))
        except ValueError as error:
            raise BadRequest(str(error)) from None
        else:
            return True
        return False

    def closed(self, connection: int) -> None:
        """Drops the pending responses for a closed connection. The operations themselves continue."""
        if self._change is not None and self._change.client.connection == connection:
            self._change = None
        if self._transfer is not None and self._transfer.client.connection == connection:
            self._transfer = None

    # From Raft

    def committed(self, entry: Entry) -> None:
        """Handles a committed configuration entry."""
        change = self._change
        if change is None or entry.term != change.term or decode_configuration(entry.data) != change.target:
            return
        self._change = None
        self._respond(change.client, {"ok": True, "index": entry.index, **members(change.target)})

    def leadership_changed(self) -> None:
        """Handles a change of role, term or leader."""
        raft, transfer, change = self._raft, self._transfer, self._change
        if change is not None and not self._still_leads(change.term):
            self._change = None
            self._respond(change.client, error_response("leader-changed", definite=False, leader=raft.leader))
        if transfer is None or raft.leader is None or self._still_leads(transfer.term):
            return
        self._transfer = None
        if raft.leader == transfer.to:
            self._respond(transfer.client, {"ok": True, "leader": raft.leader, "term": raft.term})
        else:
            self._respond(transfer.client, error_response("leader-changed", definite=False, leader=raft.leader))

    def _still_leads(self, term: int) -> bool:
        return self._raft.role is Role.LEADER and self._raft.term == term

    def noticed(self, notices: Iterable[Notice]) -> None:
        for notice in notices:
            waiting: _Change | _Transfer | None
            if notice is Notice.CHANGE_ABANDONED:
                waiting, self._change = self._change, None
            else:
                waiting, self._transfer = self._transfer, None
            if waiting is not None:
                code, leader = _ABANDONED[notice], self._raft.leader
                self._respond(waiting.client, error_response(code, definite=False, leader=leader, detail=notice.value))

    def tick(self, now: float) -> None:
        if now < self.deadline:
            return
        self.deadline = inf
        transfer, self._transfer = self._transfer, None
        if transfer is not None:
            self._respond(transfer.client, error_response("unavailable", definite=False, leader=self._raft.leader))


def members(configuration: Configuration) -> dict[str, list[str]]:
    """Returns the voters and learners as response fields."""
    return {"voters": sorted(configuration.voters), "learners": sorted(configuration.learners)}
