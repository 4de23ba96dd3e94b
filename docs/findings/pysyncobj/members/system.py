"""PySyncObj with dynamic membership, without a compose file."""

import http.client
import json
from importlib.util import find_spec
from pathlib import Path

from raftstorm.client import Client, ClientSystem, Status, parameter, start_server


class Refused(Exception):
    pass


class Registers(Client):
    client_ports = (8080,)
    implements_raft = True
    definite_errors = (Refused,)
    recovery_timeout_s = 15
    snapshot_every = parameter(5000, env="SNAPSHOT_EVERY")

    def connect(self):
        self.http = http.client.HTTPConnection(self.host, self.port, timeout=self.timeout)
        self.http.connect()

    def close(self):
        self.http.close()

    def call(self, *request):
        self.http.request("POST", "/", json.dumps(request).encode())
        response = self.http.getresponse()
        body = response.read()
        if response.status != 200:
            raise (Refused if response.status == 503 else RuntimeError)(body.decode())
        return json.loads(body)

    def read(self, key):
        return self.call("read", key)

    def write(self, key, value):
        self.call("write", key, value)

    def status(self):
        state = self.call("status")
        return state and Status(**state)

    def members(self):
        return self.call("status")["voters"]

    def add_member(self, node):
        self.call("add", node.name)

    def remove_member(self, node):
        self.call("remove", node.name)


class Local(ClientSystem):
    peer_ports = (7000,)

    async def install(self, nodes, options):
        self.peers = json.dumps({node.name: ":".join(map(str, node.peer_endpoint(7000))) for node in nodes})
        files = {
            f"pysyncobj/{path.name}": path.read_bytes()
            for path in Path(find_spec("pysyncobj").origin).parent.glob("*.py")
        }
        for node in nodes:
            await self.upload_code(node, {**files, "server.py": Path(__file__).with_name("server.py").read_bytes()})

    async def start(self, node):
        layout = node.layout
        own = {"NAME": node.name, "DATA": layout.data, "PEERS": self.peers}
        own |= {
            f"LISTEN_{name}": f"{layout.listen}:{layout.listen_port(port)}"
            for name, port in [("RAFT", 7000), ("HTTP", 8080)]
        }
        return await start_server(node, [layout.python, "server.py"], environment={**self.server_environment, **own})


SYSTEM = Local(Registers)
