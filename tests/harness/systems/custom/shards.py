"""A sharded system for tests: every node is in the groups a and b, which n1 and n2 lead at first.

The nodes share a directory. A leader holds its group's file lock, so only its death causes an election, and the group
is then down for ELECTION_S.
"""

from pathlib import Path
from xmlrpc.client import ServerProxy

from raftstorm.client import Client, ClientSystem, Definite, parameter, start_server

ELECTION_S = 1.0
SERVER = f"""
import fcntl, os, socketserver, sys, threading, time, xmlrpc.server
name, port, directory = sys.argv[1:]
os.makedirs(directory, exist_ok=True)
os.chdir(directory)
class Server(socketserver.ThreadingMixIn, xmlrpc.server.SimpleXMLRPCServer):
    allow_reuse_address = True
    request_queue_size = 64
    def handle_error(self, request, address): pass
roles = dict(a="follower", b="follower")
def lock(path):
    fcntl.flock(os.open(path, os.O_CREAT), fcntl.LOCK_EX)
def campaign(group, first):
    while name != first and not os.path.exists(group + ".formed"):
        time.sleep(0.05)
    lock(group + ".elected")
    time.sleep({ELECTION_S} if os.path.exists(group + ".formed") else 0)
    lock(group + ".serving")
    roles[group] = "leader"
    open(group + ".formed", "w").close()
def has_leader(group):
    with open(group + ".serving", "a") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False
def write(key, value):
    os.symlink(str(value), temporary := os.urandom(8).hex())
    os.replace(temporary, "key-" + key)
def read(key):
    return int(os.readlink("key-" + key)) if os.path.lexists("key-" + key) else None
server = Server(("127.0.0.1", int(port)), logRequests=False, allow_none=True)
for function in (has_leader, write, read):
    server.register_function(function)
server.register_function(lambda: roles if all(os.path.exists(each + ".formed") for each in roles) else None, "roles")
for group, first in (("a", "n1"), ("b", "n2")):
    threading.Thread(target=campaign, args=(group, first)).start()
server.serve_forever()
"""


class ShardClient(Client):
    reports = parameter("groups", choices=("groups", "one-role", "ready"))
    unsupported = {"network": "its nodes exchange no messages"}  # noqa: RUF012

    def connect(self):
        self.server = ServerProxy(f"http://{self.host}:{self.port}", allow_none=True)

    def close(self):
        self.server("close")()

    def group_of(self, key):
        return "ab"[sum(key.encode()) % 2]

    def shard(self, key):
        if not self.server.has_leader(self.group_of(key)):
            raise Definite("no-leader")
        return self.server

    def read(self, key):
        return self.shard(key).read(key)

    def write(self, key, value):
        self.shard(key).write(key, value)

    def status(self):
        if (roles := self.server.roles()) is None or self.reports == "groups":
            return roles
        if self.reports == "ready":
            return "ready"
        return "leader" if "leader" in roles.values() else "follower"


class Shards(ClientSystem):
    async def start(self, node):
        arguments = [node.name, str(node.layout.client_port), str(Path(__file__).with_name("shared"))]
        return await start_server(node, [node.layout.python, "-c", SERVER, *arguments])


SYSTEM = Shards(ShardClient)
