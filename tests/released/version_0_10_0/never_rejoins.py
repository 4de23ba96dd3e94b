"""Local servers that share one set. A write needs two members, and n1 does not rejoin after a restart."""

from xmlrpc.client import ServerProxy

from raftstorm.client import Client, ClientSystem, Definite, start_server

SERVER = """
import glob, os, pathlib, sys, xmlrpc.server
port, name, shared = sys.argv[1:]
os.chdir(shared)
if not os.path.lexists(f"member-{name}"):
    os.symlink(f"/proc/{os.getpid()}/cwd", f"member-{name}")
def leader():
    members = sorted(filter(os.path.exists, glob.glob("member-*")))
    return members[0] if len(members) > 1 else ""
def add(key, element):
    return bool(leader()) and not pathlib.Path(f"{key}={element}").touch()
server = xmlrpc.server.SimpleXMLRPCServer(("127.0.0.1", int(port)), logRequests=False)
server.register_function(add)
server.register_function(lambda key: [int(each.split("=")[1]) for each in glob.glob(f"{key}=*")], "read")
server.register_function(lambda: "leader" if leader() == f"member-{name}" else "follower", "status")
if name != "n1":
    os.unlink(f"member-{name}")
    os.symlink(f"/proc/{os.getpid()}/cwd", f"member-{name}")
server.serve_forever()
"""


class Members(Client):
    def connect(self):
        self.server = ServerProxy(f"http://{self.host}:{self.port}")

    def status(self):
        return self.server.status()

    def set_add(self, key, element):
        if not self.server.add(key, element):
            raise Definite("no-quorum")

    def set_read(self, key):
        return self.server.read(key)


class System(ClientSystem):
    async def start(self, node):
        layout = node.layout
        return await start_server(node, ["python3", "-c", SERVER, str(layout.client_port), node.name, "../.."])


SYSTEM = System(Members)
