"""Raft as in figures 2 and 13 of the paper, without pre-vote or a leader's first entry, and with optional mistakes.

It speaks enough of the bundled node's client protocol for system.py, and takes the same configuration file. The class
`Raft` does no I/O, so that tests can run it in virtual time.
"""

import asyncio
import json
import os
import random
import sys
import time
import traceback
import zlib
from pathlib import Path

MISTAKES = {
    "forget-term": "State: currentTerm is not stored",
    "forget-vote": "State: votedFor is not stored",
    "never-sync": "State: entries are not synced",
    "keep-match": "State: matchIndex is not reset after an election",
    "accept-old-appends": "AppendEntries 1: a request of an old term is accepted",
    "no-previous-check": "AppendEntries 2: the term of the previous entry is ignored",
    "keep-conflicts": "AppendEntries 3: conflicting entries stay",
    "append-again": "AppendEntries 4: entries that are already in the log are appended",
    "commit-past-match": "AppendEntries 5: the commit index is bounded only by the end of the log",
    "vote-in-old-term": "RequestVote 1: a request of an old term is granted",
    "vote-twice": "RequestVote 2: votedFor is ignored",
    "vote-without-log-check": "RequestVote 2: the logs are not compared",
    "vote-by-length": "RequestVote 2: only the lengths of the logs are compared",
    "apply-before-commit": "All servers: entries are applied once they are in the log",
    "keep-leading": "All servers: a leader adopts a newer term, and stays the leader",
    "silent-rejection": "Followers: a rejected append gets no response",
    "wait-for-first-leader": "Followers: after a restart, the election timer waits for a message",
    "no-own-vote": "Candidates: the own vote is counted, but not recorded",
    "short-majority": "Candidates: half of the votes, rounded down, are enough",
    "count-old-votes": "Candidates: votes of earlier terms are counted",
    "stay-candidate": "Candidates: an append of the same term is ignored",
    "campaign-once": "Candidates: no new election follows a timeout",
    "no-heartbeats": "Leaders: nothing is sent while there are no new entries",
    "answer-on-append": "Leaders: a write is acknowledged before it is applied",
    "match-own-length": "Leaders: after a success, matchIndex is set to the end of the own log",
    "no-back-up": "Leaders: nextIndex stays after a rejection",
    "commit-alone": "Leaders: half of the copies, rounded down, are enough",
    "commit-old-terms": "Leaders: entries of earlier terms are committed by counting",
    "accept-old-snapshots": "InstallSnapshot 1: a request of an old term is accepted",
    "keep-old-chunks": "InstallSnapshot 2: the first chunk begins no new file",
    "ignore-offset": "InstallSnapshot 3: each chunk is appended",
    "install-first-chunk": "InstallSnapshot 4: further chunks are not awaited",
    "forget-snapshot": "InstallSnapshot 5: the snapshot is not saved",
    "cut-at-snapshot": "InstallSnapshot 6: the entries after a matching one are dropped",
    "keep-log-after-snapshot": "InstallSnapshot 7: a conflicting log is kept",
    "merge-snapshot": "InstallSnapshot 8: the state machine is not reset",
    "local-reads": "Section 8: a leader reads its state without asking anyone",
}
TICK_S, BATCH, CHUNKS = 0.05, 50, 3


class Raft:
    """`log[0]` stands for the last entry of the snapshot, whose index is `base`."""

    def __init__(self, config, records, write, send, now, rng):
        self.name, self.bug, self.snapshot_every = config["node"], config["bug"], config["snapshot_every_entries"]
        self.peers = [name for name in config["members"] if name != self.name]
        self.majority = len(config["members"]) // 2 + 1
        self.write, self.transmit, self.now, self.rng = write, send, now, rng
        self.term, self.vote, self.base, self.snapshot, self.log = 0, None, 0, "{}", [[0, None]]
        for self.term, self.vote, first, entries, snapshot in records:
            if snapshot is not None:
                self.base, self.snapshot = first, snapshot
            self.log[first - self.base :] = entries
        self.term = self.log[-1][0] if self.bug == "forget-term" else self.term
        self.vote = None if self.bug == "forget-vote" else self.vote
        self.role, self.commit, self.applied, self.data = "follower", self.base, self.base, json.loads(self.snapshot)
        self.waiting, self.match, self.incoming = {}, dict.fromkeys(self.peers, 0), [None, ""]
        self.reset_timer()
        if records and self.bug == "wait-for-first-leader":
            self.deadline = float("inf")

    @property
    def last(self):
        return self.base + len(self.log) - 1

    def term_at(self, index):
        return self.log[index - self.base][0] if self.base <= index <= self.last else None

    def reset_timer(self):
        self.deadline = self.now() + self.rng.uniform(0.3, 0.6)

    def store(self, first=None, entries=()):
        first = self.last + 1 if first is None else first
        self.log[first - self.base :] = entries
        self.write([self.term, self.vote, first, entries, None], sync=not (entries and self.bug == "never-sync"))

    def compact(self, index, snapshot, log, save=True):
        self.base, self.snapshot, self.log = index, snapshot, log
        if save:
            self.write([self.term, self.vote, index, log, snapshot], sync=True)

    def send(self, peer, kind, **fields):
        self.transmit(peer, json.dumps({"kind": kind, "from": self.name, "term": self.term, **fields}))

    def tick(self):
        if self.role == "leader":
            for peer in self.peers:
                self.replicate(peer)
            self.advance_commit()
        elif self.now() > self.deadline and (self.role, self.bug) != ("candidate", "campaign-once"):
            self.term, self.role, self.votes = self.term + 1, "candidate", {self.name}
            self.vote = None if self.bug == "no-own-vote" else self.name
            self.store()
            self.reset_timer()
            for peer in self.peers:
                self.send(peer, "request_vote", last=[self.log[-1][0], self.last])
            self.count_votes()
        self.apply()

    def replicate(self, peer):
        at = self.next[peer]
        if at <= self.base:
            offset = self.offsets.get((peer, self.base), 0)
            end = offset + len(self.snapshot) // CHUNKS + 1
            chunk = {"offset": offset, "data": self.snapshot[offset:end], "done": end >= len(self.snapshot)}
            self.send(peer, "install", last=[self.base, self.log[0][0]], **chunk)
        elif (entries := self.log[at - self.base :][:BATCH]) or self.bug != "no-heartbeats":
            self.send(peer, "append", previous=[at - 1, self.term_at(at - 1)], entries=entries, commit=self.commit)

    def receive(self, message):
        if message["term"] > self.term:
            self.term, self.vote = message["term"], None
            if self.role == "leader":
                self.reset_timer()
            self.role = "leader" if (self.role, self.bug) == ("leader", "keep-leading") else "follower"
            self.store()
        getattr(self, f"on_{message['kind']}")(message["from"], message["term"] == self.term, message)
        self.apply()

    def apply(self):
        while self.applied < (self.last if self.bug == "apply-before-commit" else min(self.commit, self.last)):
            self.applied += 1
            term, command = self.log[self.applied - self.base]
            self.waiting.pop((self.applied, term), id)(self.execute(**command))
        if self.base + self.snapshot_every <= self.applied <= self.last:
            self.compact(self.applied, json.dumps(self.data, sort_keys=True), self.log[self.applied - self.base :])

    def on_request_vote(self, peer, is_current, message):
        fits = {"vote-without-log-check": True, "vote-by-length": message["last"][1] >= self.last}
        is_fit = fits.get(self.bug, message["last"] >= [self.log[-1][0], self.last])
        is_free = self.vote in (None, peer) or self.bug == "vote-twice"
        if granted := (is_current or self.bug == "vote-in-old-term") and is_fit and is_free:
            self.vote = peer
            self.store()
            self.reset_timer()
        self.send(peer, "vote", granted=granted)

    def on_vote(self, peer, is_current, message):
        if self.role == "candidate" and message["granted"] and (is_current or self.bug == "count-old-votes"):
            self.votes.add(peer)
            self.count_votes()

    def count_votes(self):
        if len(self.votes) >= self.majority - (self.bug == "short-majority"):
            self.role, self.next, self.offsets = "leader", dict.fromkeys(self.peers, self.last + 1), {}
            self.match = self.match if self.bug == "keep-match" else dict.fromkeys(self.peers, 0)
            self.tick()

    def follows(self, is_current):
        if is_current := is_current and (self.role, self.bug) != ("candidate", "stay-candidate"):
            self.role = "follower"
            self.reset_timer()
        return is_current

    def on_append(self, peer, is_current, message):
        (index, term), entries = message["previous"], message["entries"]
        matches = index < self.base or self.term_at(index) == term
        matches |= index <= self.last and self.bug == "no-previous-check"
        if not (self.follows(is_current or self.bug == "accept-old-appends") and matches):
            if self.bug != "silent-rejection":
                self.send(peer, "appended", match=None, hint=self.commit + 1, asked=message["term"])
            return
        for at, entry in enumerate(entries, index + 1):
            if at > self.last or (at > self.base and self.term_at(at) != entry[0] and self.bug != "keep-conflicts"):
                self.store(at, entries if self.bug == "append-again" else entries[at - index - 1 :])
                break
        bound = self.last if self.bug == "commit-past-match" else index + len(entries)
        self.commit = max(self.commit, min(message["commit"], bound))
        self.send(peer, "appended", match=index + len(entries), asked=message["term"])

    def on_appended(self, peer, is_current, message):
        if self.role != "leader" or message["asked"] != self.term:
            return
        if "offset" in message:
            self.offsets[peer, message["index"]] = message["offset"]
        elif message["match"] is not None:
            self.match[peer] = self.last if self.bug == "match-own-length" else max(self.match[peer], message["match"])
            self.next[peer] = min(self.match[peer], self.last) + 1
            self.advance_commit()
        elif self.bug != "no-back-up":  # it backs up by a few entries, as far as the follower's commit index
            self.next[peer] = min(max(self.next[peer] - 20, message["hint"]), self.last + 1)

    def advance_commit(self):
        index = min(sorted([self.last, *self.match.values()])[(self.bug == "commit-alone") - self.majority], self.last)
        if self.term_at(index) == self.term or self.bug == "commit-old-terms":
            self.commit = max(self.commit, index)

    def on_install(self, peer, is_current, message):
        (index, term), offset, asked = message["last"], message["offset"], message["term"]
        if not self.follows(is_current or self.bug == "accept-old-snapshots"):
            return self.send(peer, "appended", index=index, offset=0, asked=asked)
        if index > self.commit:
            if self.incoming[0] != index:
                self.incoming = [index, self.incoming[1] if self.bug == "keep-old-chunks" else ""]
            if is_next := offset == len(self.incoming[1]) or self.bug == "ignore-offset":
                self.incoming[1] += message["data"]
            if not (is_next and (message["done"] or self.bug == "install-first-chunk")):
                return self.send(peer, "appended", index=index, offset=len(self.incoming[1]), asked=asked)
            self.install(index, term, self.incoming[1])
        return self.send(peer, "appended", match=index, asked=asked)

    def install(self, index, term, snapshot):
        keeps = {"cut-at-snapshot": False, "keep-log-after-snapshot": True}.get(self.bug, self.term_at(index) == term)
        rest = self.log[index - self.base + 1 :] if keeps else []
        self.data = (self.data if self.bug == "merge-snapshot" else {}) | json.loads(snapshot)
        self.compact(index, snapshot, [[term, None], *rest], save=self.bug != "forget-snapshot")
        self.commit, self.applied, self.incoming = index, index, [None, ""]

    def execute(self, op, key, id=None, value=None, expected=None, new=None, element=None):
        old = self.data.get(key)
        if op == "delete":
            self.data.pop(key, None)
        elif op == "write" or (op == "cas" and old == expected):
            self.data[key] = value if op == "write" else new
        elif op == "set-add":
            self.data[key] = [*(old or []), element]
        return {"value": old, "matched": old == expected}

    def status(self):
        fields = {name: getattr(self, name) for name in ("role", "term", "vote", "commit", "applied")}
        log = {"last_index": self.last, "last_term": self.log[-1][0], "snapshot_index": self.base}
        return fields | log | {"leader": None, "hash": zlib.crc32(json.dumps(self.data, sort_keys=True).encode())}

    def request(self, request, respond):
        if request["op"] == "status":
            respond(self.status())
        elif request["op"] == "log":
            indexes = range(max(request["first"], self.base + 1), min(request["last"], self.last) + 1)
            respond({"entries": [[index, *self.log[index - self.base]] for index in indexes]})
        elif self.role != "leader":
            respond({"ok": False, "definite": True, "error": "not-leader"})
        elif (request["op"], self.bug) == ("read", "local-reads"):
            respond(self.execute(**request))
        else:
            self.store(entries=[[self.term, request]])
            if (request["op"], self.bug) == ("write", "answer-on-append"):
                respond({})
            else:
                self.waiting[self.last, self.term] = respond


class Server:
    def __init__(self, config):
        path, records, size = Path(config["data"], "log"), [], 0
        self.config, self.file = config, path.open("ab+", buffering=0)
        for line in path.read_bytes().splitlines(keepends=True):
            if b"\0" in line or not line.endswith(b"\n"):
                break
            records.append(json.loads(line))
            size += len(line)
        self.file.truncate(size)
        os.fsync(self.file.fileno())
        os.fsync(os.open(config["data"], os.O_RDONLY))
        self.raft = Raft(config, records, self.write, self.send, time.monotonic, random)
        self.queues = {name: asyncio.Queue() for name in self.raft.peers}

    def write(self, record, sync):
        line = json.dumps(record).encode() + b"\n"
        try:
            if self.file.write(line) < len(line):
                raise OSError("short write")
            if sync:
                os.fsync(self.file.fileno())
        except OSError:
            os._exit(1)

    def send(self, peer, text):
        self.queues[peer].put_nowait(text.encode() + b"\n")

    async def serve_client(self, reader, writer):
        writer.write(b"{}\n")
        while line := await reader.readline():
            self.raft.request(json.loads(line), (response := asyncio.Future()).set_result)
            writer.write(json.dumps({"ok": True} | await response).encode() + b"\n")

    async def serve_peer(self, reader, writer):
        while (line := await reader.readline()).endswith(b"\n"):
            try:
                self.raft.receive(json.loads(line))
            except Exception:
                traceback.print_exc()
                os._exit(1)

    async def send_to(self, peer):
        host, port = self.config["members"][peer].split(":")
        while True:
            try:
                reader, writer = await asyncio.wait_for(asyncio.open_connection(host, port), 1)
                while not reader.at_eof():
                    writer.write(await self.queues[peer].get())
                    await asyncio.wait_for(writer.drain(), 1)
            except OSError:
                self.queues[peer] = asyncio.Queue()
                await asyncio.sleep(0.05)

    async def run(self):
        asyncio.get_running_loop().set_exception_handler(lambda loop, context: None)  # connections break all the time
        for handler, address in ((self.serve_client, self.config["client"]), (self.serve_peer, self.config["peer"])):
            await asyncio.start_server(handler, *address.split(":"), limit=1 << 24)
        senders = [asyncio.create_task(self.send_to(peer)) for peer in self.raft.peers]
        while senders:
            self.raft.tick()
            await asyncio.sleep(TICK_S)


if __name__ == "__main__":
    asyncio.run(Server(json.loads(Path(sys.argv[-1]).read_text())).run())
