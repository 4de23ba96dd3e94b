"""A register server of one node, whose client is client_program.py."""

import sys

from raftstorm.client import ClientSystem, ProgramClient, start_server

SERVER = """
import sys, xmlrpc.server
server, data = xmlrpc.server.SimpleXMLRPCServer(("127.0.0.1", int(sys.argv[1])), logRequests=False, allow_none=True), {}
def cas(key, expected, new):
    if matched := data.get(key) == expected:
        data[key] = new
    return matched
for name, function in {"read": data.get, "write": data.__setitem__, "cas": cas, "role": lambda: "leader"}.items():
    server.register_function(function, name)
server.serve_forever()
"""


class Registers(ProgramClient):
    command = (sys.executable, "client_program.py")
    operations = ("read", "write", "cas", "status")


class System(ClientSystem):
    async def start(self, node):
        return await start_server(node, [node.layout.python, "-c", SERVER, str(node.layout.client_port)])


SYSTEM = System(Registers)
