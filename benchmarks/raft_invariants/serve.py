"""Runs the bundled node with what a user would add to a Raft server: more fields in its status, and a `log` request."""

import sys
import zlib

from node_image.replica import replica
from node_image.runtime.__main__ import main

plain_status, plain_request = replica.Replica._status, replica.Replica.request


def status(self, clocks):
    raft = self._raft
    return plain_status(self, clocks) | {
        "vote": raft.vote,
        "last_term": raft.term_at(raft.last_index),
        "hash": self.applied_hash,
    }


def request(self, connection, message, clocks):
    if message.get("op") != "log":
        return plain_request(self, connection, message, clocks)
    log = self._raft._state.log
    first = max(message["first"], log.offset + 1)
    entries, _ = log.slice(first, max(0, message["last"] + 1 - first), sys.maxsize)
    rows = [[each.index, each.term, zlib.crc32(each.data)] for each in entries]
    return self._respond(replica.Client(connection, message.get("id")), {"ok": True, "entries": rows})


replica.Replica._status, replica.Replica.request = status, request
sys.exit(main())
