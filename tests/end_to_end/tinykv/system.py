"""The client of tinykv."""

import json
import socket

from raftstorm.client import Client, Definite, NotLeader, Status, parameter


class TinyKv(Client):
    client_ports = (7000,)
    snapshot_every = parameter(100_000, safe=(20, 200), env="SNAPSHOT_EVERY")

    def connect(self):
        with socket.create_connection((self.host, self.port), self.timeout) as connection:
            self.stream = connection.makefile("rwb")
        self.call("status")

    def close(self):
        self.stream.close()

    def call(self, f, **arguments):
        self.stream.write(json.dumps({"f": f, **arguments}).encode() + b"\n")
        self.stream.flush()
        if not (line := self.stream.readline()):
            raise ConnectionError("the server closed the connection")
        response = json.loads(line)
        if "error" in response:
            raise (NotLeader if response["error"] == "not-leader" else Definite)(response["error"])
        return response["ok"]

    def status(self):
        return Status(**self.call("status"))

    def read(self, key):
        return self.call("read", key=key)

    def write(self, key, value):
        self.call("write", key=key, value=value)

    def cas(self, key, expected, new):
        return self.call("cas", key=key, expected=expected, value=new)

    def set_add(self, key, element):
        self.call("add", key=key, value=element)

    def set_read(self, key):
        return self.call("read", key=key) or []
