"""A single-node system for tests: a dictionary served over XML-RPC, and a blocking client without status or cas."""

from xmlrpc.client import ServerProxy

from raftstorm.client import Client, ClientSystem, start_server

SERVER = """
import sys, socketserver, xmlrpc.server
class Server(socketserver.ThreadingMixIn, xmlrpc.server.SimpleXMLRPCServer):
    request_queue_size = 64
    def handle_error(self, request, address): pass
server, data = Server(("127.0.0.1", int(sys.argv[1])), logRequests=False, allow_none=True), {}
server.register_function(data.get, "read")
server.register_function(data.__setitem__, "write")
print("serving", flush=True)
server.serve_forever()
"""
OPTIONS = {"cluster": "local", "nodes": 1, "time_limit": 1, "nemesis": "none", "concurrency": 4}


class DictionaryClient(Client):
    def connect(self):
        self.server = ServerProxy(f"http://{self.host}:{self.port}", allow_none=True)

    def read(self, key):
        return self.server.read(key)

    def write(self, key, value):
        self.server.write(key, value)

    def close(self):
        self.server("close")()


class Dictionary(ClientSystem):
    async def start(self, node):
        command = [node.layout.python, "-c", SERVER, str(node.layout.client_port), node.layout.data]
        return await start_server(node, command)


SYSTEM = Dictionary(DictionaryClient)
