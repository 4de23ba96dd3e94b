"""The bundled node and a textbook server as a user's own Raft servers: an ordinary client, and no traces."""

import json
import runpy
import socket
from pathlib import Path

from raftstorm.client import Client, ClientSystem, Definite, Indefinite, NotLeader, Status, parameter, start_server
from raftstorm.harness.plugins.system import Bug
from raftstorm.harness.systems.raft.system import ENVIRONMENT, config_path
from raftstorm.harness.systems.raft.system import SYSTEM as BUNDLED

SCRIPT = Path(__file__).with_name("textbook.py")
BASIC = ("role", "term", "leader", "commit", "applied")
FOR_INVARIANTS = ("vote", "last_index", "last_term", "hash")


class Node(Client):
    implements_raft = parameter(True)
    failover_timeout_s = 20
    startup_timeout_s = 20

    def connect(self):
        self.socket = socket.create_connection((self.host, self.port), self.timeout)
        self.lines = self.socket.makefile("rb")
        json.loads(self.lines.readline() or "{}")

    def close(self):
        self.socket.close()

    def call(self, op, **fields):
        self.socket.sendall(json.dumps({"id": 1, "op": op, **fields}).encode() + b"\n")
        if not (line := self.lines.readline()):
            raise ConnectionError("closed")
        response = json.loads(line)
        if response.get("error") == "not-leader":
            raise NotLeader("not-leader")
        if not response["ok"]:
            raise (Definite if response["definite"] else Indefinite)(response["error"])
        return response

    def read(self, key):
        return self.call("read", key=key)["value"]

    def write(self, key, value):
        self.call("write", key=key, value=value)

    def cas(self, key, expected, new):
        return self.call("cas", key=key, expected=expected, new=new)["matched"]

    def set_add(self, key, element):
        self.call("set-add", key=key, element=element)

    def set_read(self, key):
        return self.read(key) or []

    def status(self):
        response = self.call("status")
        return Status(**{name: response[name] for name in BASIC + FOR_INVARIANTS * self.implements_raft})

    def log_entries(self, first, last):
        return self.call("log", first=first, last=last)["entries"]


class BundledNode(Node):
    def transfer_leadership(self, to):
        self.call("transfer", to=to)


class TextbookNode(Node):
    def delete(self, key):
        self.call("delete", key=key)


class Bundled(ClientSystem):
    sends_on_outbound_only, bugs, start = True, BUNDLED.bugs, BUNDLED.start
    tcp_user_timeout_s, files, membership = BUNDLED.tcp_user_timeout_s, BUNDLED.files, BUNDLED.membership

    async def install(self, nodes, options):
        await BUNDLED.install(nodes, {**options, "small_files": True})


class Textbook(ClientSystem):
    sends_on_outbound_only = True

    def bugs(self, options):
        return {name: Bug(name=name, description=text) for name, text in runpy.run_path(SCRIPT)["MISTAKES"].items()}

    async def install(self, nodes, options):
        config = {**options["config"], "bug": options["bug"]}
        await BUNDLED.install(nodes, {"small_files": True, "config": config})

    async def start(self, node):
        command = [node.layout.python, "-c", SCRIPT.read_text(), "--config", config_path(node)]
        return await start_server(node, command, environment=ENVIRONMENT)


SYSTEM, TEXTBOOK = Bundled(BundledNode), Textbook(TextbookNode)
