"""Proposals that await a response, by log index.

A proposal is identified by (term, index). Its outcome is known once an entry is applied at its index: the same term
means it committed, and another term means it was overwritten. Losing leadership decides nothing, because the next
leader may still commit the entry. A re-elected leader may propose at an index where one of its older proposals is still
pending, so each index holds a list.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple


class Client(NamedTuple):
    """A requester that is connected directly to this node, with the id of its request."""

    connection: int
    id: object


class Follower(NamedTuple):
    """A requester that is a follower, with the number of the request that it forwarded."""

    node: str
    number: int


Origin = Client | Follower


class Proposal(NamedTuple):
    term: int
    origin: Origin
    data: bytes
    """The encoded command."""


class Pending:
    def __init__(self) -> None:
        self._proposals: dict[int, list[Proposal]] = {}
        self.size_bytes = 0
        """The total size of the pending commands."""

    def bytes_after(self, index: int) -> int:
        return sum(len(each.data) for at, proposals in self._proposals.items() if at > index for each in proposals)

    def __len__(self) -> int:
        return len(self._proposals)

    def add(self, index: int, proposal: Proposal) -> None:
        self._proposals.setdefault(index, []).append(proposal)
        self.size_bytes += len(proposal.data)

    def pop(self, index: int) -> list[Proposal] | tuple[()]:
        found = self._proposals.pop(index, None)
        if found is None:
            return ()
        for proposal in found:
            self.size_bytes -= len(proposal.data)
        return found

    def pop_older_than(self, term: int) -> Iterator[Proposal]:
        """Removes and yields the proposals of earlier terms."""
        for index in sorted(self._proposals):
            for proposal in self.pop(index):
                if proposal.term < term:
                    yield proposal
                else:
                    self.add(index, proposal)

    def pop_through(self, index: int) -> Iterator[Proposal]:
        """Removes and yields all proposals at or before `index`."""
        for covered in sorted(i for i in self._proposals if i <= index):
            yield from self.pop(covered)
