"""Raft as in figure 2 of the paper, without pre-vote, a leader's first entry or snapshots, and with optional mistakes.

It speaks enough of the bundled node's client protocol for system.py, and takes the same configuration file.
"""

import asyncio
import json
import os
import random
import sys
import time
import zlib
from pathlib import Path

CONFIG = json.loads(Path(sys.argv[-1]).read_text())
NAME, BUG = CONFIG["node"], CONFIG["bug"]
PEERS = {name: address for name, address in CONFIG["members"].items() if name != NAME}
MAJORITY = len(CONFIG["members"]) // 2 + 1


class Raft:
    def __init__(self):
        self.term, self.vote, self.log = 0, None, [[0, None]]
        self.role, self.commit, self.applied, self.data, self.waiting = "follower", 0, 0, {}, {}
        self.queues = {name: asyncio.Queue() for name in PEERS}
        path, size = Path(CONFIG["data"], "log"), 0
        self.file = path.open("ab+", buffering=0)
        for line in path.read_bytes().splitlines(keepends=True):
            if b"\0" in line or not line.endswith(b"\n"):
                break
            self.term, self.vote, kept, entries = json.loads(line)
            self.log[kept:], size = entries, size + len(line)
        self.file.truncate(size)
        os.fsync(self.file.fileno())
        os.fsync(os.open(CONFIG["data"], os.O_RDONLY))
        self.reset_timer()

    def reset_timer(self):
        self.deadline = time.monotonic() + random.uniform(0.3, 0.6)

    def store(self, kept=None, entries=()):
        kept = len(self.log) if kept is None else kept
        self.log[kept:] = entries
        line = json.dumps([self.term, self.vote, kept, entries]).encode() + b"\n"
        try:
            if self.file.write(line) < len(line):
                raise OSError("short write")
            os.fsync(self.file.fileno())
        except OSError:
            os._exit(1)

    def send(self, peer, kind, **fields):
        self.queues[peer].put_nowait(json.dumps({"kind": kind, "from": NAME, "term": self.term, **fields}) + "\n")

    def tick(self):
        if self.role == "leader":
            for peer, at in self.next.items():
                previous = [at - 1, self.log[at - 1][0]]
                self.send(peer, "append", previous=previous, entries=self.log[at : at + 200], commit=self.commit)
        elif time.monotonic() > self.deadline:
            self.term, self.vote, self.role, self.votes = self.term + 1, NAME, "candidate", {NAME}
            self.store()
            self.reset_timer()
            for peer in PEERS:
                self.send(peer, "request_vote", last=[self.log[-1][0], len(self.log)])

    def receive(self, message):
        if message["term"] > self.term:
            self.term, self.vote, self.role = message["term"], None, "follower"
            self.store()
        getattr(self, f"on_{message['kind']}")(message["from"], message["term"] == self.term, message)
        while self.applied < self.commit:
            self.applied += 1
            term, result = self.log[self.applied][0], self.execute(**self.log[self.applied][1])
            if future := self.waiting.pop((self.applied, term), None):
                future.set_result(result)

    def on_request_vote(self, peer, is_current, message):
        is_fit = message["last"] >= [self.log[-1][0], len(self.log)] or BUG == "vote-without-log-check"
        if granted := is_current and is_fit and self.vote in (None, peer):
            self.vote = peer
            self.store()
            self.reset_timer()
        self.send(peer, "vote", granted=granted)

    def on_vote(self, peer, is_current, message):
        if self.role == "candidate" and message["granted"] and (is_current or BUG == "count-old-votes"):
            self.votes.add(peer)
            if len(self.votes) >= MAJORITY:
                self.role, self.next, self.match = (
                    "leader",
                    dict.fromkeys(PEERS, len(self.log)),
                    dict.fromkeys(PEERS, 0),
                )
                self.tick()

    def on_append(self, peer, is_current, message):
        (index, term), entries = message["previous"], message["entries"]
        if is_current:
            self.role = "follower"
            self.reset_timer()
        if not is_current or index >= len(self.log) or (self.log[index][0] != term and BUG != "no-previous-check"):
            return self.send(peer, "appended", match=None, hint=self.commit + 1, asked=message["term"])
        for at, entry in enumerate(entries, index + 1):
            if at == len(self.log) or self.log[at][0] != entry[0]:
                self.store(at, entries[at - index - 1 :])
                break
        self.commit = max(self.commit, min(message["commit"], index + len(entries)))
        return self.send(peer, "appended", match=index + len(entries), asked=message["term"])

    def on_appended(self, peer, is_current, message):
        if self.role != "leader" or message["asked"] != self.term:
            return
        if message["match"] is None:  # it backs up by a few entries, as far as the follower's commit index
            self.next[peer] = min(max(self.next[peer] - 20, message["hint"]), len(self.log))
            return
        self.match[peer] = max(self.match[peer], message["match"])
        self.next[peer] = self.match[peer] + 1
        index = sorted([len(self.log) - 1, *self.match.values()])[-MAJORITY]
        if self.log[index][0] == self.term or BUG == "commit-old-terms":
            self.commit = max(self.commit, index)

    def execute(self, op, key, id, value=None, expected=None, new=None, element=None):
        old = self.data.get(key)
        if op == "write" or (op == "cas" and old == expected):
            self.data[key] = value if op == "write" else new
        elif op == "set-add":
            self.data[key] = [*(old or []), element]
        return {"value": old, "matched": old == expected}

    async def respond(self, request):
        if request["op"] == "status":
            fields = {name: getattr(self, name) for name in ("role", "term", "vote", "commit", "applied")}
            state = zlib.crc32(json.dumps(self.data).encode())
            return fields | {
                "leader": None,
                "last_index": len(self.log) - 1,
                "last_term": self.log[-1][0],
                "hash": state,
            }
        if request["op"] == "log":
            entries = enumerate(self.log[request["first"] : request["last"] + 1], request["first"])
            return {"entries": [[index, *entry] for index, entry in entries]}
        if self.role != "leader":
            return {"ok": False, "definite": True, "error": "not-leader"}
        self.store(entries=[[self.term, request]])
        future = self.waiting[len(self.log) - 1, self.term] = asyncio.Future()
        return await future


async def serve_client(reader, writer):
    writer.write(b"{}\n")
    while line := await reader.readline():
        writer.write(json.dumps({"ok": True} | await raft.respond(json.loads(line))).encode() + b"\n")


async def serve_peer(reader, writer):
    while (line := await reader.readline()).endswith(b"\n"):
        raft.receive(json.loads(line))


async def send_to(peer):
    host, port = PEERS[peer].split(":")
    while True:
        try:
            reader, writer = await asyncio.wait_for(asyncio.open_connection(host, port), 1)
            while not reader.at_eof():
                writer.write((await raft.queues[peer].get()).encode())
                await asyncio.wait_for(writer.drain(), 1)
        except OSError:
            raft.queues[peer] = asyncio.Queue()
            await asyncio.sleep(0.05)


async def main():
    asyncio.get_running_loop().set_exception_handler(lambda loop, context: None)  # connections break all the time
    for handler, address in ((serve_client, CONFIG["client"]), (serve_peer, CONFIG["peer"])):
        await asyncio.start_server(handler, *address.split(":"), limit=1 << 24)
    senders = [asyncio.create_task(send_to(peer)) for peer in PEERS]
    while senders:
        raft.tick()
        await asyncio.sleep(0.05)


raft = Raft()
asyncio.run(main())
