"""A job queue whose worker takes no more jobs once its server has restarted."""

from raftstorm.client import Client, ClientSystem, start_server

SERVER = "import socket, sys\ns = socket.create_server(('127.0.0.1', int(sys.argv[1])))\nwhile True: s.accept()[0].close()"
starts, done = [], {}


class Jobs(Client):
    read_modes = ("eventual",)
    convergence_timeout_s = 2

    def set_add(self, key, element):
        if len(starts) == 1:
            done.setdefault(key, []).append(element)

    def set_read(self, key):
        return list(done.get(key, []))


class System(ClientSystem):
    async def start(self, node):
        starts.append(node.name)
        return await start_server(node, [node.layout.python, "-c", SERVER, str(node.layout.client_port)])


SYSTEM = System(Jobs)
