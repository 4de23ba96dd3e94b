"""A system for tests whose server comes in versions. The nodes share their registers through a directory."""

import sys
from pathlib import Path
from xmlrpc.client import ServerProxy

from raftstorm.client import Client, ClientSystem, start_server

SERVER = """
import json, os, pathlib, signal, sys, xmlrpc.server
port, data, shared = sys.argv[1:]
marker = pathlib.Path(data, "format")
if marker.exists() and marker.read_text() != FORMAT:
    sys.exit("unknown data format " + marker.read_text())
marker.write_text(FORMAT)
def stop(number, frame):
    print("got", signal.Signals(number).name, flush=True)
    if not STUBBORN:
        os._exit(0)
signal.signal(signal.SIGTERM, stop)
signal.signal(signal.SIGUSR1, stop)
def read(key):
    file = pathlib.Path(shared, TABLE + key)
    return json.loads(file.read_text()) if file.exists() else None
def write(key, value):
    scratch = pathlib.Path(shared, port)
    scratch.write_text(json.dumps(value))
    scratch.replace(pathlib.Path(shared, TABLE + key))
print("started", NAME, flush=True)  # before it listens, since a signal may follow at once
server = xmlrpc.server.SimpleXMLRPCServer(("127.0.0.1", int(port)), logRequests=False, allow_none=True)
server.register_function(read)
server.register_function(write)
server.serve_forever()
"""


def write_version(path, *, data_format="1", table="a", stubborn=False):
    settings = f"NAME, FORMAT, TABLE, STUBBORN = {(path.name, data_format, table, stubborn)!r}"
    path.write_text(f"#!{sys.executable} -S\n{settings}{SERVER}")


class VersionedClient(Client):
    program = "versioned-server"
    stop_grace_period_s = 3.0

    def connect(self):
        self.server = ServerProxy(f"http://{self.host}:{self.port}", allow_none=True)

    def read(self, key):
        return self.server.read(key)

    def write(self, key, value):
        self.server.write(key, value)

    def close(self):
        self.server("close")()


class Versioned(ClientSystem):
    command = ("versioned-server",)

    async def install(self, nodes, options):
        self.shared = Path(nodes[0].layout.data)

    async def start(self, node):
        arguments = [node.layout.client_port, node.layout.data, self.shared]
        return await start_server(node, [*self.command, *map(str, arguments)])


SYSTEM = Versioned(VersionedClient)
