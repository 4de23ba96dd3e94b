"""ZooKeeper through kazoo: one znode per key."""

from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError, NoNodeError

from raftstorm.client import Client


class ZooKeeper(Client):
    definite_errors = (BadVersionError, NoNodeError)
    read_modes = ("linearizable", "stale")

    def connect(self):
        self.zk = KazooClient(f"{self.host}:{self.port}")
        self.zk.start(self.timeout)

    def close(self):
        self.zk.stop()
        self.zk.close()

    def read(self, key, mode):
        if mode == "linearizable":
            self.write("barrier", 0)  # a write goes through a quorum; sync() does not
        data = self.zk.exists(key) and self.zk.get(key)[0]
        return int(data) if data else None

    def write(self, key, value):
        self.zk.ensure_path(key)
        self.zk.set(key, b"%d" % value)

    def cas(self, key, expected, new):
        data, stat = self.zk.get(key)
        return data == b"%d" % expected and bool(self.zk.set(key, b"%d" % new, stat.version))

    def status(self):
        return "leader" if "Mode: leader" in self.zk.command(b"srvr") else "follower"
