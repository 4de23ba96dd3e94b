"""A dictionary server with two bugs: a compaction deletes every key, and a reload crashes it."""

from contextlib import suppress
from xmlrpc.client import ServerProxy

from raftstorm.client import Client, ClientSystem, fault, start_server

SERVER = """
import os, sys, socketserver, xmlrpc.server
class Server(socketserver.ThreadingMixIn, xmlrpc.server.SimpleXMLRPCServer):
    request_queue_size = 64
def reload():
    print("panic: the configuration is nil", flush=True)
    os._exit(2)
server, data = Server(("127.0.0.1", int(sys.argv[1])), logRequests=False, allow_none=True), {}
server.register_function(lambda key, element: data.setdefault(key, []).append(element), "add")
server.register_function(lambda key: list(data.get(key, [])), "read")
server.register_function(data.clear, "clear")
server.register_function(reload)
server.serve_forever()
"""


class Dictionary(Client):
    def connect(self):
        self.server = ServerProxy(f"http://{self.host}:{self.port}", allow_none=True)

    def close(self):
        self.server("close")()

    def status(self):
        self.server.read("")
        return "leader"

    def set_add(self, key, element):
        self.server.add(key, element)

    def set_read(self, key):
        return self.server.read(key)

    @fault(effects=[])
    def compact(self):
        self.server.clear()

    @fault(effects=[])
    def reload(self):
        with suppress(OSError):
            self.server.reload()


class System(ClientSystem):
    async def start(self, node):
        return await start_server(node, [node.layout.python, "-c", SERVER, str(node.layout.client_port)])


SYSTEM = System(Dictionary)
