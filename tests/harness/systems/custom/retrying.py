"""A durable counter server, and a driver that repeats an addition when its connection breaks.

With `--param request_ids=true`, the driver sends an id with which the server recognises a repetition."""

import json
import socket
import uuid

from raftstorm.client import Client, ClientSystem, parameter, start_server

SERVER = """
import collections, json, os, socketserver, sys, threading
counters, seen, lock = collections.Counter(), set(), threading.Lock()
def apply(key, amount, request):
    if request is None or request not in seen:
        counters[key] += amount
    seen.add(request)
    return counters[key]
log = open(sys.argv[2] + "/log", "a+b", buffering=0)
log.seek(0)
intact = 0
for line in log.read().split(b"\\n")[:-1]:
    try:
        apply(*json.loads(line.decode()))
    except (ValueError, TypeError):  # a power failure tore the last write
        break
    intact += len(line) + 1
log.truncate(intact)
os.fsync(log.fileno())
os.fsync(os.open(sys.argv[2], os.O_RDONLY))
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            key, amount, request = json.loads(line)
            with lock:
                if amount:
                    log.write(line)
                    os.fsync(log.fileno())
                total = apply(key, amount, request)
            self.wfile.write(b"%d\\n" % total)
class Server(socketserver.ThreadingTCPServer):
    request_queue_size, allow_reuse_address = 64, True
    def handle_error(self, request, address): pass
print("serving", flush=True)
Server(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""


class RetryingDriver(Client):
    request_ids = parameter(False)

    def counter_add(self, key, amount):
        self.send([key, amount, uuid.uuid4().hex if self.request_ids else None])

    def counter_read(self, key):
        return self.send([key, 0, None])

    def send(self, request):
        for _ in range(5):
            with socket.create_connection((self.host, self.port), self.timeout) as link, link.makefile() as lines:
                link.sendall(json.dumps(request).encode() + b"\n")
                if response := lines.readline():
                    return int(response)
        raise ConnectionResetError


class Counters(ClientSystem):
    async def start(self, node):
        return await start_server(
            node, [node.layout.python, "-c", SERVER, str(node.layout.client_port), node.layout.data]
        )


SYSTEM = Counters(RetryingDriver)
