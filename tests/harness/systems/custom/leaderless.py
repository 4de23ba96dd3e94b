"""A leaderless store for tests, whose nodes exchange their updates half a second after a repair, if at all.

The nodes append their updates to files in the current directory, and see those of others once `repaired` exists."""

import os
from xmlrpc.client import ServerProxy

from raftstorm.client import Client, ClientSystem, parameter, start_server

SERVER = """
import json, pathlib, socketserver, sys, time, xmlrpc.server
class Server(socketserver.ThreadingMixIn, xmlrpc.server.SimpleXMLRPCServer):
    request_queue_size = 64
server, me = Server(("127.0.0.1", int(sys.argv[1])), logRequests=False, allow_none=True), sys.argv[2]
shared = pathlib.Path(sys.argv[3])
def put(key, value):
    with open(shared / f"{me}.updates", "a") as file:
        file.write(json.dumps([time.monotonic(), key, value]) + "\\n")
def values(key):
    repaired = (shared / "repaired").exists() and time.time() > (shared / "repaired").stat().st_mtime + 0.5
    files = shared.glob("*.updates" if repaired else f"{me}.updates")
    updates = sorted(json.loads(line) for file in files for line in file.read_text().split("\\n")[:-1])
    return [value for _, each, value in updates if each == key]
server.register_function(put), server.register_function(values)
server.serve_forever()
"""


class Leaderless(Client):
    read_modes = ("eventual",)
    repairs = parameter(True)
    loses = parameter(False)
    convergence_timeout_s = parameter(30.0)

    def connect(self):
        self.server = ServerProxy(f"http://{self.host}:{self.port}", allow_none=True)

    def close(self):
        self.server("close")()

    def before_final_reads(self):
        if self.repairs:
            other = next(name for name in self.nodes if name != self.node.name)
            self.run_command(["touch", os.path.abspath("repaired")], node=other)

    def write(self, key, value):
        self.server.put(key, value)

    def read(self, key):
        return [None, *self.server.values(key)][-1]

    def set_add(self, key, element):
        if not (self.loses and element == 3):
            self.server.put(key, element)

    def set_read(self, key):
        return self.server.values(key)

    def counter_add(self, key, amount):
        self.server.put(key, amount)

    def counter_read(self, key):
        return sum(self.server.values(key))


class System(ClientSystem):
    async def start(self, node):
        arguments = [str(node.layout.client_port), node.name, os.getcwd()]
        return await start_server(node, [node.layout.python, "-c", SERVER, *arguments])
