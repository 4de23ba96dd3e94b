"""What the ready-made clients share. They know a protocol, and learn the rest from the compose file and the servers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath

from raftstorm.client import Client, Limit


class ReadyMade(Client):
    protocol_ports: Sequence[int] = ()
    """The usual ports of the protocol's servers and proxies. With these, the compose file overrides `client_ports`."""
    sets_up_last = True
    """The set-up waits for the stack's jobs, which may create the login, or start replication at the log's end."""

    def __init_subclass__(cls) -> None:
        """A user's ports are no defaults, and a user's hooks may be what lets the stack start."""
        super().__init_subclass__()
        if "client_ports" in vars(cls) and "protocol_ports" not in vars(cls):
            cls.protocol_ports = ()
        if not cls.setup_cluster.__module__.startswith("raftstorm.clients.") or hasattr(cls, "after_start"):
            cls.sets_up_last = False

    def setup_cluster(self) -> None:
        raise NotImplementedError

    def _tmpfs_limits(self, directory: str, workloads: Sequence[str], error: str = "") -> Iterator[Limit]:
        """`error` is a part of the server's response once the test's tables are gone."""
        mounts = [each for each in self.node.mounts if PurePosixPath(directory).is_relative_to(each)]
        if mounts and not self.node.mounts[max(mounts, key=len)]:
            faults, text = ("restart", "power failure"), f"{directory} is on a tmpfs, so a kill or a restart erases"
            yield Limit(f"{text} the server's data.", ("durability", *workloads), faults)
            if error:
                option, promises = "--nemesis pause --not-promised durability", ("recovery", "node-recovery")
                yield Limit(f"{text} the test's tables, and requests then fail.", promises, faults, error, option)

    def variable(self, *names: str) -> str:
        """Returns the first of these variables that the compose file sets, also through NAME_FILE."""
        for node in (self.node, *self.nodes.values()):
            for name in names:
                if value := node.environment.get(name):
                    return value
                if path := node.environment.get(f"{name}_FILE"):
                    text = self.run_command(["cat", path], node=node)
                    node.environment[name] = node.conceal(name, text.rstrip("\n"))
                    return node.environment[name]
        return ""
