"""Redis Sentinel through redis-py: each client asks its own node's Sentinel for the master."""

from redis import ReadOnlyError, Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from raftstorm.client import Client


class RedisSentinel(Client):
    client_ports = (6379, 26379)
    definite_errors = (ReadOnlyError,)

    def connect(self):
        self.servers = {}
        self.master().ping()

    def close(self):
        for server in self.servers.values():
            server.close()

    def server(self, address):
        if address not in self.servers:  # no retries: redis-py would resend commands after a timeout
            self.servers[address] = Redis(*address, socket_timeout=self.timeout, retry=Retry(NoBackoff(), 0))
        return self.servers[address]

    def master(self):
        master = self.server(self.endpoint(26379)).sentinel_master("main")
        return self.server(self.resolve(master["ip"], master["port"]))

    def set_add(self, key, element):
        self.master().sadd(key, element)

    def set_read(self, key):
        return [int(element) for element in self.master().smembers(key)]

    def status(self):
        return self.server(self.endpoint(6379)).info("replication")["role"]
