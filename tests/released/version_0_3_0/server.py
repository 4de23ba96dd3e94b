"""The server on each node: registers replicated by PySyncObj, behind a port that serves JSON lines.

    server.py DATA LISTEN CLIENT_PORT PEER_PORT

A request is a list, [operation, key, ...]. The response is {"result": ...} or {"error": reason}, with PySyncObj's
name for the reason. The server first sends a greeting line, so that the client knows that it is running.
"""

import json
import socketserver
import sys
import threading
import time
from contextlib import suppress

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, SyncObjConsumer, replicated

WAIT_S = 10.0
REASONS = {number: name for name, number in vars(FAIL_REASON).items() if name.isupper()}
LEADER = 2


class Registers(SyncObjConsumer):
    def __init__(self):
        super().__init__()
        self.values = {}

    @replicated
    def read(self, key):
        return self.values.get(key)

    @replicated
    def write(self, key, value):
        self.values[key] = value

    @replicated
    def cas(self, key, expected, new):
        """Returns whether the value matched, and the value afterwards."""
        current = self.values.get(key)
        if current != expected:
            return [False, current]
        self.values[key] = new
        return [True, new]


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        with suppress(ConnectionError):  # a client disconnects when it times out
            self.serve()

    def serve(self):
        self.respond({"hello": "registers"})
        for line in self.rfile:
            operation, key, *arguments = json.loads(line)
            if operation == "status":
                self.respond({"result": status(self.server.raft)})
            elif operation == "look":
                self.respond({"result": self.server.registers.values.get(key)})
            else:
                self.respond(self.command(getattr(self.server.registers, operation), key, *arguments))

    def command(self, method, *arguments):
        done, outcome = threading.Event(), []
        method(*arguments, callback=lambda result, reason: (outcome.extend((result, reason)), done.set()))
        if not done.wait(WAIT_S):
            return {"error": "TIMEOUT"}
        result, reason = outcome
        return {"result": result} if reason == FAIL_REASON.SUCCESS else {"error": REASONS.get(reason, str(reason))}

    def respond(self, message):
        self.wfile.write(json.dumps(message).encode() + b"\n")
        self.wfile.flush()


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


def status(raft):
    state = raft.getStatus()
    return {
        "term": state["raft_term"],
        "role": "leader" if state["state"] == LEADER else "follower",
        "leader": None if state["leader"] is None else str(state["leader"]),
        "commit": state["commit_idx"],
        "applied": state["last_applied"],
        "wall": time.time_ns(),
        "mono": time.monotonic_ns(),
    }


def main(data, listen, client_port, peer_port):
    with open("peers.json") as file:
        peers = json.load(file)
    registers = Registers()
    conf = SyncObjConf(
        bindAddress=f"{listen}:{peer_port}",
        journalFile=f"{data}/journal",
        fullDumpFile=f"{data}/dump",
        commandsWaitLeader=False,
        connectionRetryTime=0.5,
    )
    with Server((listen, int(client_port)), Handler) as server:
        server.registers = registers
        server.raft = SyncObj(peers["self"], peers["others"], conf, consumers=[registers])
        server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
