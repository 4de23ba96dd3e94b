"""A system of two roles for tests: n1 and n2 lead while they hold a lease from n3, which has no client.

A lease expires after a number of requests by the rival, so a slow machine or a fault on n3 causes no failover.
"""

from xmlrpc.client import ServerProxy

import msgspec

from raftstorm.client import Client, ClientSystem, NotLeader, start_server

LEASE_S = 2
SERVER = f"""
import os, socket, socketserver, sys, threading, time, xmlrpc.client, xmlrpc.server
name, port, lock_url = sys.argv[1:]
socket.setdefaulttimeout(1)
class Server(socketserver.ThreadingMixIn, xmlrpc.server.SimpleXMLRPCServer):
    allow_reuse_address, request_queue_size = True, 64
    def handle_error(self, request, address): pass
leads, refusals, data, mutex = False, 0, dict(), threading.Lock()
def acquire(who):
    global refusals
    with mutex:
        if not os.path.lexists("holder") or refusals >= {10 * LEASE_S}:
            os.symlink(who, "next")
            os.replace("next", "holder")
        refusals = 0 if os.readlink("holder") == who else refusals + 1
        return not refusals
def renew():
    global leads
    while True:
        try:
            leads = xmlrpc.client.ServerProxy(lock_url).acquire(name)
        except Exception:
            leads = False
        time.sleep(0.1)
server = Server(("127.0.0.1", int(port)), logRequests=False, allow_none=True)
if lock_url:
    threading.Thread(target=renew).start()
    server.register_function(lambda: leads, "leads")
    server.register_function(data.get, "read")
    server.register_function(data.__setitem__, "write")
else:
    server.register_function(acquire)
print("serving", flush=True)
server.serve_forever()
"""
PORT = 7100


class LeaseClient(Client):
    client_ports = peer_ports = (PORT,)

    def connect(self):
        assert self.node.name != "n3", "the lock service has no client"
        self.server = ServerProxy(f"http://{self.host}:{self.port}", allow_none=True)

    def leader(self):
        if not self.server.leads():
            raise NotLeader("no-lease")
        return self.server

    def read(self, key):
        return self.leader().read(key)

    def write(self, key, value):
        self.leader().write(key, value)

    def status(self):
        return "leader" if self.server.leads() else "standby"

    def close(self):
        self.server("close")()


class TwoTiers(ClientSystem):
    def assign_roles(self, nodes):
        *replicas, lock = nodes
        return [
            *(msgspec.structs.replace(node, role="db") for node in replicas),
            msgspec.structs.replace(lock, role="lock", clients=False),
        ]

    async def install(self, nodes, options):
        self.lock = nodes[-1]

    async def start(self, node):
        url = "" if node.name == self.lock.name else f"http://{self.lock.peer_address}"
        command = [node.layout.python, "-c", SERVER, node.name, str(node.layout.client_port), url]
        return await start_server(node, command)


SYSTEM = TwoTiers(LeaseClient)
