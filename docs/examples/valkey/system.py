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

    def status(self):
        if self.own.cluster("INFO")["cluster_state"] != "ok":
            return None
        nodes = {node["node_id"]: node for node in self.own.cluster("NODES").values()}
        me = next(node for node in nodes.values() if "myself" in node["flags"])
        primary = nodes.get(me["master_id"], me)
        # A shard is named after its slots, which are the same in every run.
        return {"-".join(slots): "primary" if primary is me else "replica" for slots in primary["slots"]}

    def group_of(self, key):
        slot = self.own.execute_command("CLUSTER", "KEYSLOT", key)
        shards = [slots for node in self.own.cluster("NODES").values() for slots in node["slots"]]
        return next(("-".join(slots) for slots in shards if int(slots[0]) <= slot <= int(slots[-1])), None)
