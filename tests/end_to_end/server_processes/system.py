"""Systems for server.py. Each node of SYSTEM starts it in another way."""

import os
import shlex
import signal
import socket
from pathlib import Path

from raftstorm.client import Client, ClientSystem, ServiceSystem, parameter, start_server

SOURCE = Path(__file__).with_name("server.py").read_text()
WAYS = {"n1": "plain", "n2": "su", "n3": "forking", "n4": "title"}


def server_command(way, port, token):
    command = ["/usr/bin/python3", "-SI", "-c", SOURCE, way, str(port), token]
    may_change_user = port == 8000 or os.geteuid() == 0  # containers have root
    return ["su", "nobody", "-s", "/bin/sh", "-c", shlex.join(command)] if way == "su" and may_change_user else command


class Ids(Client):
    client_ports = (8000,)
    marker = parameter("none")

    def connect(self):
        pass

    def generate(self):
        with socket.create_connection((self.host, self.port), self.timeout) as connection:
            if not (response := connection.recv(7)):
                raise ConnectionResetError
        return int.from_bytes(response)


class Started(ClientSystem):
    async def start(self, node):
        return await start_server(node, server_command(WAYS[node.name], node.layout.client_port, self.client.marker))


class Supervised(ServiceSystem):
    """Its supervisor keeps it running while the file `up` exists."""

    start_command = "touch /srv/up"
    stop_command = "rm /srv/up; kill $(cat /srv/pid); rm /srv/pid"
    pid_file = "/srv/pid"
    data_directory = "/srv/data"
    log_file = "/srv/log"

    async def install(self, nodes, options):
        for node in nodes:
            await self.replace_file(node, "/srv/settings", "the run's settings")


class InitScript(Supervised):
    start_command = shlex.join(["env", "-i", *server_command("forking", 8000, "service"), "/srv"])


class Unit(Supervised):
    start_command = "systemctl start ids"
    stop_command = os.environ.get("STOP_COMMAND", "systemctl stop ids")
    pid_file = ""
    pid_command = "systemctl show -P MainPID ids"


class Fencing(Ids):
    expected_exit_codes = (128 + signal.SIGUSR1,)


UNIT = Unit(Fencing)
SYSTEM, SUPERVISED, INIT_SCRIPT = Started(Ids), Supervised(Ids), InitScript(Ids)
