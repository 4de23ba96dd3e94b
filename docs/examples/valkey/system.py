"""Valkey Cluster: each client asks its own node, and follows redirects. One form of its own is added."""

from raftstorm.clients.redis import Form, Redis


class Valkey(Redis):
    workloads = ("register", "set")
    registers = Redis.registers | {"msetnx": Form(read="GET K", update="MSETNX T V; RENAME T K")}
