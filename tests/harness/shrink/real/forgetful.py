"""A dictionary server with two faults of its own. One is harmless, and the other deletes every key if `bug` is set."""

from xmlrpc.client import ServerProxy

from raftstorm.client import Client, ClientSystem, fault, parameter, start_server

SERVER = """
import sys, socketserver, xmlrpc.server
class Server(socketserver.ThreadingMixIn, xmlrpc.server.SimpleXMLRPCServer):
    request_queue_size = 64
server, data = Server(("127.0.0.1", int(sys.argv[1])), logRequests=False, allow_none=True), {}
server.register_function(lambda key, element: data.setdefault(key, []).append(element), "add")
server.register_function(lambda key: list(data.get(key, [])), "read")
server.register_function(data.clear, "clear")
server.serve_forever()
"""


class Forgetful(Client):
    bug = parameter(False)

    def connect(self):
        self.server = ServerProxy(f"http://{self.host}:{self.port}", allow_none=True)

    def close(self):
        self.server("close")()

    def status(self):
        self.server.read("")
        return "leader" if self.node.name == "n1" else "follower"

    def set_add(self, key, element):
        self.server.add(key, element)

    def set_read(self, key):
        return self.server.read(key)

    @fault(effects=[], target="leader", arguments=lambda rng: {"level": rng.randint(1, 3)})
    def compact(self, level):
        if self.bug:
            self.server.clear()

    @fault(effects=[])
    def idle(self):
        pass


class System(ClientSystem):
    async def start(self, node):
        return await start_server(node, [node.layout.python, "-c", SERVER, str(node.layout.client_port)])


SYSTEM = System(Forgetful)
