"""A server with a file for each key. Its `quirk` is how it syncs, where it writes, or a call that the disk lacks."""

from xmlrpc.client import ServerProxy

from raftstorm.client import Client, ClientSystem, parameter, start_server

SERVER = """
import ctypes, os, pathlib, sys, xmlrpc.server
port, directory, quirk = int(sys.argv[1]), pathlib.Path(sys.argv[2]), sys.argv[3]

access_log = open(directory / "access.log", "a", buffering=1)
if quirk == "data-elsewhere":
    directory = pathlib.Path("elsewhere")
    directory.mkdir(exist_ok=True)
descriptor = os.open(directory, os.O_RDONLY)

def mark():
    with open("/proc/self/mounts") as mounts:
        if f" {directory} fuse " in mounts.read():  # the ordinary disk of this machine may lack attributes too
            os.setxattr(directory, "user.owner", b"server")

def write(key, value):
    if quirk == "xattr-in-write":
        mark()
    with open(directory / key, "a") as file:
        file.write(f"{value:15}\\n")
        file.flush()
        print(key, file=access_log)
        if quirk == "syncfs":
            ctypes.CDLL(None).syncfs(descriptor)
        elif quirk not in ("never-syncs", "data-elsewhere"):
            os.fsync(file.fileno())

def read(key):
    path = directory / key
    values = path.read_text().replace("\\0", "").split() if path.exists() else []
    return int(values[-1]) if values else None

if quirk == "xattr-at-start":
    mark()
xmlrpc.server.SimpleXMLRPCServer.request_queue_size = 64
server = xmlrpc.server.SimpleXMLRPCServer(("127.0.0.1", port), logRequests=False, allow_none=True)
server.register_function(read)
server.register_function(write)
server.serve_forever()
"""


class Files(Client):
    quirk = parameter("none")
    recovery_timeout_s = 5

    def connect(self):
        self.server = ServerProxy(f"http://{self.host}:{self.port}", allow_none=True)
        self.server.read("ping")

    def close(self):
        self.server("close")()

    def read(self, key):
        return self.server.read(key)

    def write(self, key, value):
        self.server.write(key, value)


class System(ClientSystem):
    async def start(self, node):
        layout = node.layout
        return await start_server(
            node, [layout.python, "-c", SERVER, str(layout.client_port), layout.data, self.client.quirk]
        )


SYSTEM = System(Files)
