"""The manual's one-file test, with an operation, a model, a check, a fault and a parameter, on PySyncObj's server."""

import json
import socket

from system_plug_in import SYSTEM as SERVERS

from raftstorm.client import Client, ClientSystem, Definite, Indefinite, Status, check, fault, operation, parameter


class Slots(Client):
    largest = parameter(5, choices=[9])

    class model:
        initial = None

        def step(self, state, op):
            return (True, op.input) if op.f == "put" else (op.output == state, state)

    def connect(self):
        self.socket = socket.create_connection((self.host, self.port), self.timeout)
        self.lines = self.socket.makefile("rw")
        json.loads(self.lines.readline())

    def close(self):
        self.socket.close()

    def request(self, *request):
        print(json.dumps(request), file=self.lines, flush=True)
        response = json.loads(self.lines.readline())
        if "error" in response:
            raise (Definite if response["error"] == "MISSING_LEADER" else Indefinite)(response["error"])
        return response["result"]

    def status(self):
        return Status(role=self.request("status", "")["role"])

    @operation(value=range(1, 10), weight=2)
    def put(self, key, value):
        self.request("write", key, min(value, self.largest))

    @operation(read_only=True)
    def get(self, key):
        return self.request("read", key)

    @check
    def within_bounds(self, operations):
        for op in operations:
            if op.f == "get" and op.ok and (op.output or 0) > self.largest:
                yield f"{op.node} returned {op.output}", op

    @fault(effects=[], arguments=lambda rng: {"mb": rng.randint(1, 8)})
    def announce(self, mb):
        return self.run_command(f"echo {mb}")

    @announce.undo
    def retract(self):
        self.run_command("true")


class MySystem(ClientSystem):
    async def install(self, nodes, options):
        await SERVERS.install(nodes, options)

    async def start(self, node):
        return await SERVERS.start(node)


SYSTEM = MySystem(Slots)
