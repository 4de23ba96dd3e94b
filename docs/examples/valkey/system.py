"""Valkey Cluster through redis-py: each client asks its own node, and follows one redirect."""

from redis import BusyLoadingError, Redis
from redis.backoff import NoBackoff
from redis.exceptions import ClusterDownError, MovedError
from redis.retry import Retry

from raftstorm.client import Client


class Valkey(Client):
    client_ports = (6379,)
    definite_errors = (BusyLoadingError, ClusterDownError, MovedError)

    def connect(self):
        self.servers = {}
        self.own = self.server((self.host, self.port))
        self.own.ping()

    def close(self):
        for server in self.servers.values():
            server.close()

    def server(self, address):
        if address not in self.servers:  # no retries: redis-py would resend commands after a timeout
            self.servers[address] = Redis(*address, socket_timeout=self.timeout, retry=Retry(NoBackoff(), 0))
        return self.servers[address]

    def call(self, *command):
        try:
            return self.own.execute_command(*command)
        except MovedError as moved:
            return self.server(self.resolve(moved.host, moved.port)).execute_command(*command)

    def read(self, key):
        value = self.call("GET", key)
        return None if value is None else int(value)

    def write(self, key, value):
        self.call("SET", key, value)

    def set_add(self, key, element):
        self.call("SADD", key, element)

    def set_read(self, key):
        return [int(element) for element in self.call("SMEMBERS", key)]

    def shards(self):  # each is named after its slots, which are the same in every run
        slots = self.own.execute_command("CLUSTER", "SLOTS")
        return [(f"{low}-{high}", range(low, high + 1), [node[2] for node in nodes]) for low, high, *nodes in slots]

    def status(self):
        if self.own.cluster("INFO")["cluster_state"] != "ok":
            return None
        me, role = self.own.execute_command("CLUSTER", "MYID"), self.own.info("replication")["role"]
        return {name: role for name, _, members in self.shards() if me in members}

    def group_of(self, key):
        slot = self.own.execute_command("CLUSTER", "KEYSLOT", key)
        return next((name for name, slots, _ in self.shards() if slot in slots), None)
