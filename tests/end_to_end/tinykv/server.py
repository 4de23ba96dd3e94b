"""A small, correct Raft store of registers and sets. It speaks JSON lines on port 7000 (clients) and 7001 (peers)."""

import asyncio
import json
import logging
import os
import random
import sys
import time
import zlib
from pathlib import Path

DATA = Path("/data")
log = logging.getLogger("tinykv")


def encode(record):
    text = json.dumps(record).encode()
    return b"%08x %s\n" % (zlib.crc32(text), text)


def decode(line):
    return json.loads(line[9:]) if line.endswith(b"\n") and line[:8] == b"%08x" % zlib.crc32(line[9:-1]) else None


def write_file(path, data, mode="wb"):
    try:
        with path.open(mode) as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
    except OSError as error:
        stop(f"cannot write {path}: {error}")


def replace_file(path, data):
    write_file(path.with_suffix(".new"), data)
    try:
        path.with_suffix(".new").replace(path)
        directory = os.open(DATA, os.O_RDONLY)
        os.fsync(directory)
        os.close(directory)
    except OSError as error:
        stop(f"cannot replace {path}: {error}")


def stop(reason):
    log.error("%s", reason)
    os._exit(1)


class Storage:
    """`meta` has the term and the vote. `wal` has a snapshot, followed by changes to the log."""

    def __init__(self):
        self.term, self.vote, self.entries = 0, None, []
        self.snapshot = {"index": 0, "term": 0, "state": {}}
        if (DATA / "meta").exists():
            self.term, self.vote = decode((DATA / "meta").read_bytes()) or stop("the file meta is corrupt")
        if (DATA / "wal").exists():
            with (DATA / "wal").open("rb") as file:
                records = [decode(line) for line in file]
            if not records or records[0] is None or None in records[:-1]:  # only the last one can be torn
                stop("the file wal is corrupt")
            self.snapshot = records[0]
            for index, entries in filter(None, records[1:]):
                self.entries[index - self.first :] = entries
        self.rewrite(self.snapshot, self.entries)

    @property
    def first(self):
        return self.snapshot["index"] + 1

    @property
    def last(self):
        return self.snapshot["index"] + len(self.entries)

    def term_at(self, index):
        return self.snapshot["term"] if index < self.first else self.entries[index - self.first][0]

    def save_vote(self, term, vote):
        self.term, self.vote = term, vote
        replace_file(DATA / "meta", encode([term, vote]))

    def append(self, index, entries):
        self.entries[index - self.first :] = entries
        write_file(DATA / "wal", encode([index, entries]), "ab")

    def rewrite(self, snapshot, entries):
        self.snapshot, self.entries = snapshot, entries
        replace_file(DATA / "wal", encode(snapshot) + encode([self.first, entries]))


class Server:
    def __init__(self, name, peers, snapshot_every):
        self.name, self.peers, self.snapshot_every = name, peers, snapshot_every
        self.disk, self.role, self.heard = Storage(), "follower", time.monotonic()
        self.state = dict(self.disk.snapshot["state"])
        self.applied = self.disk.snapshot["index"]
        self.waiting, self.matched, self.wake, self.connections, self.tasks = {}, {}, {}, {}, []

    def follow(self, term):
        if self.role != "follower":
            log.info("became follower in term %d", term)
        self.role = "follower"
        if term > self.disk.term:
            self.disk.save_vote(term, None)

    def commit(self, index):
        disk = self.disk
        while self.applied < index:
            self.applied += 1
            term, command = disk.entries[self.applied - disk.first]
            result = command and self.execute(**command)
            proposed_in, future = self.waiting.pop(self.applied, (0, None))
            if future is not None:
                future.set_result({"ok": result} if proposed_in == term else {"error": "overwritten"})
        if self.applied - disk.snapshot["index"] >= self.snapshot_every:
            log.info("taking a snapshot at index %d", self.applied)
            snapshot = {"index": self.applied, "term": disk.term_at(self.applied), "state": dict(self.state)}
            disk.rewrite(snapshot, disk.entries[self.applied + 1 - disk.first :])

    def execute(self, f, key, value=None, expected=None):
        old = self.state.get(key)
        if f == "write" or (f == "cas" and old == expected):
            self.state[key] = value
        elif f == "add":
            self.state[key] = [*(old or ()), value]
        return old if f == "read" else f != "cas" or old == expected

    async def request(self, peer, **message):
        try:
            async with asyncio.timeout(0.5):
                connection = self.connections.pop(peer, None) or await asyncio.open_connection(peer, 7001)
                connection[1].write(json.dumps(message).encode() + b"\n")
                response = json.loads(await connection[0].readline())
        except (OSError, ValueError):
            return None
        self.connections[peer] = connection
        if response["term"] > self.disk.term:
            self.follow(response["term"])
        return response

    async def campaign(self):
        disk = self.disk
        term, votes, self.role, self.heard = disk.term + 1, 1, "candidate", time.monotonic()
        log.info("starting an election for term %d", term)
        disk.save_vote(term, self.name)
        last = [disk.term_at(disk.last), disk.last]
        requests = [self.request(peer, kind="vote", term=term, name=self.name, last=last) for peer in self.peers]
        for pending in asyncio.as_completed(requests):
            response = await pending
            votes += bool(response and response["ok"])
            if 2 * votes > len(self.peers) + 1 and (self.role, disk.term) == ("candidate", term):
                log.info("became leader in term %d", term)
                self.role, self.matched = "leader", dict.fromkeys(self.peers, 0)
                disk.append(disk.last + 1, [[term, None]])
                self.tasks = [asyncio.create_task(self.replicate(peer, term)) for peer in self.peers]
                return

    async def replicate(self, peer, term):
        disk, index = self.disk, self.disk.last
        wake = self.wake[peer] = asyncio.Event()
        while (self.role, disk.term) == ("leader", term):
            wake.clear()
            if index < disk.first:
                message, end = {"kind": "snapshot", "snapshot": disk.snapshot}, disk.snapshot["index"]
            else:
                entries = disk.entries[index - disk.first :][:500]
                message = {"kind": "append", "previous": [index - 1, disk.term_at(index - 1)], "entries": entries}
                end = index - 1 + len(entries)
            response = await self.request(peer, term=term, commit=self.applied, **message)
            if response is None or (self.role, disk.term) != ("leader", term):
                await asyncio.sleep(0.1)
            elif not response["ok"]:
                index = response["applied"] + 1
            else:
                index, self.matched[peer] = end + 1, end
                stored = sorted(self.matched.values())[len(self.peers) // 2]
                if stored > self.applied and disk.term_at(stored) == term:
                    self.commit(stored)
                if index > disk.last:
                    timer = asyncio.get_running_loop().call_later(0.1, wake.set)
                    await wake.wait()
                    timer.cancel()

    async def on_peer(self, message):
        if message["term"] > self.disk.term or (message["term"] == self.disk.term and message["kind"] != "vote"):
            self.follow(message["term"])
        ok = message["term"] == self.disk.term and getattr(self, f"on_{message['kind']}")(message)
        if ok or (message["term"] == self.disk.term and message["kind"] != "vote"):
            self.heard = time.monotonic()
        return {"term": self.disk.term, "ok": ok, "applied": self.applied}

    def on_vote(self, message):
        disk = self.disk
        if disk.vote not in (None, message["name"]) or message["last"] < [disk.term_at(disk.last), disk.last]:
            return False
        log.info("voting for %s in term %d", message["name"], disk.term)
        disk.save_vote(disk.term, message["name"])
        return True

    def on_append(self, message):
        disk, (previous, term), entries = self.disk, message["previous"], message["entries"]
        if not disk.first - 1 <= previous <= disk.last or disk.term_at(previous) != term:
            return False
        for index, entry in enumerate(entries, previous + 1):
            if index > disk.last or disk.term_at(index) != entry[0]:
                disk.append(index, entries[index - previous - 1 :])
                break
        self.commit(min(message["commit"], previous + len(entries)))
        return True

    def on_snapshot(self, message):
        disk, snapshot = self.disk, message["snapshot"]
        if disk.first <= snapshot["index"] <= disk.last and disk.term_at(snapshot["index"]) == snapshot["term"]:
            self.commit(snapshot["index"])
        elif snapshot["index"] > self.applied:
            log.info("installing a snapshot at index %d", snapshot["index"])
            disk.rewrite(snapshot, [])
            self.state, self.applied = dict(snapshot["state"]), snapshot["index"]
        return True

    async def on_client(self, command):
        if command["f"] == "status":
            return {"ok": {"role": self.role, "term": self.disk.term}}
        if self.role != "leader":
            return {"error": "not-leader"}
        future = asyncio.get_running_loop().create_future()
        self.disk.append(self.disk.last + 1, [[self.disk.term, command]])
        self.waiting[self.disk.last] = self.disk.term, future
        for wake in self.wake.values():
            wake.set()
        return await future

    async def run(self):
        for port, handler in ((7000, self.on_client), (7001, self.on_peer)):
            await asyncio.start_server(serve(handler), "0.0.0.0", port, limit=1 << 24)
        log.info("%s started with a log up to index %d", self.name, self.disk.last)
        while True:
            timeout_s = random.uniform(0.6, 1.2)
            await asyncio.sleep(timeout_s / 3)
            if self.role != "leader" and time.monotonic() - self.heard > timeout_s:
                await self.campaign()


def serve(handler):
    async def on_connection(reader, writer):
        try:
            while (line := await reader.readline()).endswith(b"\n"):
                writer.write(json.dumps(await handler(json.loads(line))).encode() + b"\n")
        except OSError:
            pass
        writer.close()

    return on_connection


if __name__ == "__main__":
    logging.basicConfig(stream=sys.stdout, level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    own, *everyone = sys.argv[1:]
    asyncio.run(Server(own, [name for name in everyone if name != own], int(os.environ["SNAPSHOT_EVERY"])).run())
