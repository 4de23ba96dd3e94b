"""A store with Raft's status fields, a limit of its settings and cold data. Its nodes only listen."""
from raftstorm.client import Client, ClientSystem, Limit, Status, parameter, start_server

LISTEN = "import socket,sys\ns=socket.create_server(('127.0.0.1',int(sys.argv[1])))\nwhile True: s.accept()[0].close()"
log, starts = [(None, None)], []


class Store(Client):
    implements_raft = True
    convergence_timeout_s = 1
    bug = parameter("none")

    async def status(self):
        leads = self.node.name == "n1" or (self.bug == "two-leaders" and len(log) > 8)
        last = len(log)
        role = "leader" if leads else "follower"
        return Status(role=role, term=1, vote="n1", commit=last, applied=last, last_index=last, last_term=1, hash=last)

    async def log_entries(self, first, last):
        return [(index, 1, str(entry)) for index, entry in enumerate(log, 1) if first <= index <= last]

    async def read(self, key):
        return dict(log).get(key)

    async def write(self, key, value):
        log.append((key, value))

    def settings_warnings(self):
        yield Limit("Without a log, a crash may lose old rows.", ("cold-data",), ("restart",))

    def load_cold_data(self):
        pass

    def count_cold_data(self):
        return {"rows": (900 if self.bug == "cold-loss" and len(starts) > 2 else 1000, 1000)}


class Listener(ClientSystem):
    async def start(self, node):
        starts.append(node.name)
        return await start_server(node, [node.layout.python, "-c", LISTEN, str(node.layout.client_port)])


SYSTEM = Listener(Store)
