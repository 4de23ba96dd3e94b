"""Generates clusters whose nodes have different settings, and knows whether a setting or a bug has harmed them."""

import time
from pathlib import Path
from random import Random

from raftstorm.client import Limit, NotLeader
from tests.virtual_time import FakeClient, FakeSystem

DATA = ("durability", "register", "set", "counter")
VOLATILE = Limit("A kill loses writes.", DATA, ("restart",))
ASYNCHRONOUS = Limit("A failover loses writes.", DATA, ("failover",))
CHANGE_S, FAULT_S = 1, 3


class Cluster:
    """n1 leads at first. If the run's one fault loses nothing by design, then a bug does harm."""

    current = None

    def __init__(self, seed):
        rng, Cluster.current = Random(seed), self
        self.names = ["n1", "n2", "n3"][: rng.choice([2, 3])]
        pairs = [(node, limit) for node in self.names for limit in (VOLATILE, ASYNCHRONOUS)]
        self.first_settings = {each for each in pairs if rng.random() < 0.6}
        self.settings = self.first_settings ^ {each for each in pairs if rng.random() < 0.25}
        self.kind, self.workload = rng.choice(["kill", "kill", "pause"]), rng.choice(DATA[1:])
        self.victims = rng.choice([["n1"], ["n1"], ["n1"], ["n2"], self.names])
        self.fails_over = self.victims == ["n1"] and rng.random() < 0.6
        self.harm = rng.choice(["loss"] * 4 + ["later loss"] + ["stale leader"] * 2 * self.fails_over)
        is_killed = self.kind == "kill" and "n1" in self.victims
        limit = ASYNCHRONOUS if self.fails_over else VOLATILE if is_killed else None
        self.explanation = limit if self.harm == "loss" and ("n1", limit) in self.settings else None
        self.log, self.old_log, self.leader, self.machines = [], [], "n1", {}
        self.began_s = self.hit_s = self.lost_s = None

    def options(self):
        Path("system.py").write_text(f"from {__name__} import create_system\nSYSTEM = create_system()\n")
        Path("fault.toml").write_text(
            f'[[fault]]\nat = {FAULT_S}\nfor = 2\nkind = "{self.kind}"\nnodes = {self.victims}'
        )
        load = {"workload": self.workload, "rate": 30, "keys": 1, "time-limit": 12, "call-timeout": 0.5}
        return {"system": "system.py", "cluster": "local", "nodes": len(self.names), "schedule": "fault.toml", **load}

    def advance(self):
        now_s, victim = time.monotonic(), self.machines.get(self.victims[0])
        if self.log and not self.hit_s and (victim.is_paused or not victim.is_listening):
            self.hit_s, self.old_log, self.leader = now_s, [*self.log], "n2" if self.fails_over else "n1"
        delay_s = {"loss": 0, "later loss": 7}.get(self.harm)
        if self.hit_s and not self.lost_s and delay_s is not None and now_s >= self.hit_s + delay_s:
            self.lost_s, self.log = now_s, self.log[:-10]

    def is_stale(self, node):
        return self.harm == "stale leader" and node == "n1" != self.leader and time.monotonic() < self.hit_s + 5


class Store(FakeClient):
    not_promised = ("durability",)

    def cluster(self):
        Cluster.current.machines[self.node.name] = self.node.control
        Cluster.current.advance()
        self.machine()
        return Cluster.current

    def status(self):
        cluster = self.cluster()
        return "leader" if cluster.leader == self.node.name or cluster.is_stale(self.node.name) else "follower"

    def settings_warnings(self):
        cluster = self.cluster()
        cluster.began_s = cluster.began_s or time.monotonic()
        settings = cluster.first_settings if time.monotonic() < cluster.began_s + CHANGE_S else cluster.settings
        return [limit for limit in (VOLATILE, ASYNCHRONOUS) if (self.node.name, limit) in settings]

    def write(self, key, value):
        if self.cluster().leader != self.node.name:
            raise NotLeader("follower")
        Cluster.current.log.append((key, value))

    def set_read(self, key):
        if self.status() != "leader":
            raise NotLeader("follower")
        log = Cluster.current.old_log if Cluster.current.is_stale(self.node.name) else Cluster.current.log
        return [value for each, value in log if each == key]

    def read(self, key):
        return next(reversed(self.set_read(key)), None)

    def counter_read(self, key):
        return sum(self.set_read(key))

    set_add = counter_add = write


def create_system():
    return FakeSystem(Store)
