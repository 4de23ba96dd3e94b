"""Redis Sentinel: each client asks its own node's Sentinel for the master."""

from raftstorm.clients.redis import Redis


class RedisSentinel(Redis):
    client_ports = (6379, 26379)
    workloads = ("set",)
