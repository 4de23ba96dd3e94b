"""A set server that loses an element whenever it takes a snapshot, which by default it never gets to."""

from xmlrpc.client import ServerProxy

from raftstorm.client import Client, ClientSystem, fault, parameter, start_server

SERVER = """
import os, sys, socketserver, xmlrpc.server
class Server(socketserver.ThreadingMixIn, xmlrpc.server.SimpleXMLRPCServer):
    request_queue_size = 64
server, data, log = Server(("127.0.0.1", int(sys.argv[1])), logRequests=False, allow_none=True), {}, []
def add(key, element):
    log.append(element)
    if len(log) % int(os.environ["THRESHOLD"]):
        data.setdefault(key, []).append(element)
    else:
        print("took a snapshot at index", len(log), flush=True)
server.register_function(add, "add")
server.register_function(lambda key: list(data.get(key, [])), "read")
server.serve_forever()
"""


class Compacting(Client):
    threshold = parameter(10**6, safe=(2,), env="THRESHOLD")
    unsafe = parameter(False, choices=(True,))

    def connect(self):
        self.server = ServerProxy(f"http://{self.host}:{self.port}", allow_none=True)

    def close(self):
        self.server("close")()

    def set_add(self, key, element):
        self.server.add(key, element)

    def set_read(self, key):
        return self.server.read(key)

    @fault(effects=[], opt_in=True)
    def idle(self):
        pass

    @fault(effects=["damages-files"], opt_in=True)
    def wipe(self):
        pass


class System(ClientSystem):
    async def start(self, node):
        command = [node.layout.python, "-c", SERVER, str(node.layout.client_port)]
        return await start_server(node, command, environment=self.server_environment)


SYSTEM = System(Compacting)


class WithStatus(Compacting):
    def status(self):
        return "leader"


WITH_STATUS = System(WithStatus)
"""For the fake cluster, which has a leader."""
