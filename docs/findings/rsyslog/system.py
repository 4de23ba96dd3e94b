"""Whatever the pipeline acknowledges reaches the sink at least once."""

import json
from contextlib import closing
from http.client import HTTPConnection
from socket import create_connection

from raftstorm.client import Client


class Rsyslog(Client):
    read_modes = ("eventual",)
    at_least_once = True
    convergence_timeout_s = 15
    system_version = "8.2610.0"

    def set_read(self, key):
        with closing(HTTPConnection(*self.resolve("sink", 9000), timeout=self.timeout)) as sink:
            sink.request("GET", f"/{key}")
            return json.load(sink.getresponse())

    def connect(self):
        self.socket, self.number = create_connection((self.host, self.port), self.timeout), 0
        self.send("open", "relp_version=0\ncommands=syslog")

    def close(self):
        self.socket.close()

    def send(self, command, data):
        self.number += 1
        self.socket.sendall(f"{self.number} {command} {len(data)} {data}\n".encode())
        reply = self.socket.recv(4096).decode()
        if not (reply.startswith(f"{self.number} rsp") and "200 OK" in reply):
            raise ConnectionError(reply)

    def set_add(self, key, element):
        self.send("syslog", f"<14>1 - host app - - - {key} {element}")
