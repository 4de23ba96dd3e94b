"""A client for servers that speak Redis's protocol: one server, replicas, Sentinel or Cluster.

All commands of an operation use one connection, which is never reopened midway. Otherwise a later command could reach a
server that lacks the scratch key of an earlier one, and succeed without effect.
"""

from __future__ import annotations

import re
import shlex
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from functools import cache
from random import Random
from typing import Any, ClassVar, Final

from redis import Connection, exceptions
from redis.crc import key_slot

from raftstorm.client import (
    Definite,
    Denied,
    Forms,
    Indefinite,
    Limit,
    Node,
    NotLeader,
    Standalone,
    Status,
    Unsupported,
    fault,
    parameter,
)
from raftstorm.clients import redis_cold_data
from raftstorm.clients.driver_templates import driver_source
from raftstorm.clients.ready_made import ReadyMade
from raftstorm.clients.redis_forms import COUNTERS, REGISTERS, SETS, Form, data_type
from raftstorm.clients.redis_settings import PORTS, expected_losses

__all__ = ["Form", "Redis"]

Address = tuple[str, int]

PAD: Final = "p" * 100
CONSTANTS: Final = {"PAD": PAD, "LONG": str(5 * 365 * 86_400), "FAR": "4102444800"}
DELETED: Final = "deleted"
"""Stands for a deleted register on a server without DEL."""
SLEEP_S: Final = 0.03
_random: Final = Random()
"""Unlike the module's functions, this is not affected by a client that seeds them."""
_REJECTIONS: Final = (
    *(exceptions.BusyLoadingError, exceptions.ClusterDownError, exceptions.TryAgainError),
    *(exceptions.OutOfMemoryError, exceptions.AskError, exceptions.ReadOnlyError),
)
_REJECTION_CODES: Final = ("MISCONF ", "NOREPLICAS ", "BUSY ")
"""A server gives all of these errors before it executes a command."""
_UNSUPPORTED: Final = re.compile(
    r"^unknown|unknown \w* ?(\w*command|option|argument)|syntax error|wrong number|unsupported|"
    r"not (supported|implemented)|command .*(is not allowed|disabled)|no permissions to run|can't run this command",
    re.I,
)
_REQUIREPASS: Final = re.compile(r"""(?:^|[\s='"]|--)requirepass[ \t]+(?:"([^"\n]+)"|'([^'\n]+)'|([^\s'";]+))""")
_ACL_USER: Final = re.compile(r"(?m)(?:^[ \t]*|--)user[ \t]+(\S+)(.*?)(?= --|$)")
_ACL_PASSWORD: Final = re.compile(r"""[ \t](?:">([^"]+)"|'>([^']+)'|\\?>(\S+))""")


class _Redirected(Definite):
    """Another node of a cluster has the key's slot, or is importing it."""

    def __init__(self, error: exceptions.AskError) -> None:
        super().__init__(f"redirected: {error}")
        self.host, self.port, self.is_moved = error.host, error.port, isinstance(error, exceptions.MovedError)


class Redis(ReadyMade):
    """Subclass it to add forms, a set-up step or promises. See `raftstorm docs database-clients`."""

    client_ports: Sequence[int] = (6379,)
    read_modes: Sequence[str] = ("linearizable", "stale")
    protocol_ports: Sequence[int] = PORTS
    sentinel_port = 26379
    login_advice = (
        "pass --param password=TEXT, and for a user with an ACL also --param username=NAME and a --param prefix=TEXT "
        "of the keys that it may use. A server without a password needs `protected-mode no`"
    )

    username = parameter("")
    password = parameter("")
    sentinel_password = parameter("")
    prefix = parameter("raftstorm:")

    registers = Forms(REGISTERS, per_key=True, alike=data_type)
    sets = Forms(SETS, per_key=True, alike=data_type)
    counters = Forms(COUNTERS, per_key=True, alike=data_type)

    # Connections

    def connect(self) -> None:
        self._connections: dict[Address, Any] = {}
        node = self._sentinel_node = self._find_sentinel()
        self._sentinel = None if node is None else node.client_endpoint(self.sentinel_port)
        info = self.info()
        self._is_cluster = info.get("cluster_enabled") == "1" or info.get("redis_mode") == "cluster"
        self._has_roles = "role" in info and len(self.nodes) > 1 and not self._is_cluster

    def close(self) -> None:
        for connection in list(self._connections.values()):
            connection.disconnect()

    def open_connection(self, host: str, port: int, /, **options: Any) -> Any:
        """Returns a connection of redis-py. Override it for TLS."""
        return Connection(host, port, **options)  # type: ignore[no-untyped-call]

    def command(self, *words: object, address: Address | None = None) -> Any:
        """Sends one command, by default to this client's own node, and returns the raw reply."""
        connection = self._connection(address or (self.host, self.port))
        connection.send_command(*words)
        return connection.read_response()

    def info(self, *section: str, address: Address | None = None) -> dict[str, str]:
        """Returns the fields of INFO. If the server does not show those, the role is found in another way."""
        if isinstance(text := self._ask("INFO", *section, address=address), str):
            return dict(re.findall(r"(?m)^(\w+):(.*?)\r?$", text))
        if hello := self._ask("HELLO", 2, address=address):  # which no ACL forbids
            fields = dict(zip(hello[::2], hello[1::2], strict=False))
            names = {"role": "role", "redis_version": "version", "redis_mode": "mode"}
            return {name: fields[field] for name, field in names.items() if field in fields}
        try:
            if not (role := self._ask("ROLE", address=address)):
                self._ask("DEL", self._key("absent"), address=address)
        except exceptions.ReadOnlyError:
            role = ["replica"]
        return {"role": role[0]} if role else {}

    def _ask(self, *words: object, address: Address | None = None) -> Any:
        """Returns the reply, or None if the server does not run this command, at least for this user."""
        try:
            return self.command(*words, address=address)
        except (exceptions.ResponseError, exceptions.ConnectionError) as error:
            if isinstance(error, exceptions.AuthenticationError) or str(error).startswith("DENIED"):
                raise Denied(str(error).partition(". ")[0].rstrip(".")) from error
            # twemproxy closes the connection at a command that it does not know.
            if type(error) is exceptions.ConnectionError and (self.node.proxy or len(self.nodes) == 1):
                self.command("PING", address=address)
            elif isinstance(error, (exceptions.ConnectionError, *_REJECTIONS)) or str(error).startswith("BUSY "):
                raise
            return None

    def describe_error_response(self, error: BaseException) -> str | None:
        return str(error) if isinstance(error, exceptions.ResponseError) else None

    def _user(self) -> tuple[str | None, str]:
        """Returns the user and its ACL rules. If this node turns the default user off, that is its only other one."""
        users: dict[str, str] = {}
        for name, rules in _ACL_USER.findall(self.node.configuration):
            users[name] = users.get(name, "") + rules
        name, enabled = self.username, [name for name, rules in users.items() if "on" in rules.split()]
        # With requirepass, the default user is in use, and the rules may be those of a Sentinel beside this server.
        is_off = "off" in users.get("default", "").split() and not _REQUIREPASS.search(self.node.configuration)
        if not name and is_off and len(enabled) == 1:
            [name] = enabled
        return name or None, users.get(name or "default", "")

    def _password(self, *, of_sentinel: bool = False) -> str:
        """Returns the parameter, or else the password in the compose file."""
        if given := self.sentinel_password if of_sentinel else self.password:
            return given
        for node in filter(None, [self._sentinel_node] if of_sentinel else [self.node, *self.nodes.values()]):
            if found := self._last_password(_REQUIREPASS, node.configuration):
                return found
        name = "SENTINEL_PASSWORD" if of_sentinel else "PASSWORD"
        found = self.variable(f"REDIS_{name}", f"VALKEY_{name}")
        return found if found or of_sentinel else self._last_password(_ACL_PASSWORD, self._user()[1])

    def _last_password(self, pattern: re.Pattern[str], settings: str) -> str:
        if not (found := pattern.findall(settings)):
            return ""
        text = "".join(found[-1])
        if variable := re.match(r"\$(?:\{(\w+)|([A-Z_\d]+)$|\()", text):
            return self.variable(variable[1] or variable[2] or "")
        return self.node.conceal("REDIS_PASSWORD", text)

    def _connection(self, address: Address) -> Any:
        if address not in self._connections:
            password = self._password(of_sentinel=address == self._sentinel)
            try:
                try:
                    self._connections[address] = self._log_in(address, password)
                except exceptions.AuthenticationError as error:
                    if not re.search("no password|without any password", str(error)):
                        raise
                    self._connections[address] = self._log_in(address, "")  # not every image reads the variable
            except exceptions.RedisError as error:
                is_denied = isinstance(error, exceptions.AuthenticationError)
                raise (Denied if is_denied else Definite)(f"not-sent: {error}") from error
        return self._connections[address]

    def _log_in(self, address: Address, password: str) -> Any:
        login = {"username": None if address == self._sentinel else self._user()[0], "password": password or None}
        options = {"protocol": 2, "decode_responses": True, "encoding_errors": "backslashreplace"}
        if type(self).open_connection is Redis.open_connection:  # a subclass's may have a certificate for the address
            address = self.node.direct_address(*address)
        connection = self.open_connection(*address, socket_timeout=self.timeout, **login, **options)
        connection.lib_name = connection.lib_version = connection.driver_info = None  # a proxy may not know SETINFO
        connection.connect()
        return connection

    def _find_sentinel(self) -> Node | None:
        """Returns the node of this node's own Sentinel. Separate ones are shared out among the nodes."""
        sentinels = {}
        for name, node in () if self.node.proxy else self.nodes.items():  # a proxy finds the primary itself
            with suppress(LookupError):
                node.client_endpoint(self.sentinel_port)
                sentinels[name] = node
        if self.node.name in sentinels or not sentinels:
            return sentinels.get(self.node.name)
        return [*sentinels.values()][[*self.nodes].index(self.node.name) % len(sentinels)]

    def setup_cluster(self) -> None:
        """Only checks the login. A subclass's `after_start` may be what creates it."""
        type(self)._cold_types = ()
        if not hasattr(self, "after_start"):
            self.connect()
            with suppress(exceptions.ResponseError):  # such as a cluster's redirect
                try:
                    self.command("GET", self._key("joined"))
                except exceptions.NoPermissionError as error:
                    raise Denied(str(error)) from error

    def why_not_joined(self) -> str | None:
        info, key = self.info(), self._key("joined")
        if info.get("master_link_status") == "down":
            return "it has no link to its primary"
        if self._sentinel is not None and _is_replica(info) and self._monitored_master()["num-slaves"] == "0":
            return "Sentinel has not discovered any replica"
        if self._is_cluster or self.node.layout.supporting_ports is not None:  # it may have another shard
            return None
        for node in (each for each in self.nodes.values() if each.layout.supporting_ports is None):
            with suppress(exceptions.ReadOnlyError):
                self.command("SET", key, 1, address=(node.host, node.port))
                return None if self.command("GET", key) else f"it lacks a key that {node.name} has accepted"
        return "no node accepts writes"

    def _leader(self) -> Address:
        """Returns the address that Sentinel names, or else this node's. Raises NotLeader if that is a replica's."""
        try:
            address = self.host, self.port
            if self._sentinel is not None:
                master = self._monitored_master()
                address = self.resolve(master["ip"], master["port"])
            self._require_leader(address)
        except exceptions.RedisError as error:
            raise Definite(f"not-sent: {error}") from error
        return address

    def _monitored_master(self) -> dict[str, str]:
        fields = self.command("SENTINEL", "MASTERS", address=self._sentinel)[0]
        return dict(zip(fields[::2], fields[1::2], strict=True))

    def _require_leader(self, address: Address) -> None:
        if self._has_roles and _is_replica(self.info("replication", address=address)):
            raise NotLeader("replica")

    # Operations

    def read(self, key: str, mode: str = "linearizable") -> Any:
        reply = _only(self._read(self.registers(key).read, key, mode))
        return None if reply == DELETED else _number(reply)

    def write(self, key: str, value: int) -> None:
        self.perform(self.registers(key).update, key, value)

    def delete(self, key: str) -> None:
        form = self.registers(key)
        try:
            self.perform(form.remove, key)
        except Unsupported:
            if (form.read, form.remove) != ("GET K", "DEL K"):
                raise
            self.perform("SET K V", key, DELETED)

    def set_read(self, key: str, mode: str = "linearizable") -> list[Any]:
        elements: list[Any] = []
        for item in self._read(self.sets(key).read, key, mode) or ():
            action, element = item[1] if isinstance(item, list) else ("add", item)  # a stream is a log of changes
            if action == "add":
                elements.append(element)
            else:
                elements = [each for each in elements if each != element]
        return [_number(element) for element in elements if element != PAD]

    def set_add(self, key: str, element: int) -> None:
        self.perform(self.sets(key).update, key, element)

    def set_remove(self, key: str, element: int) -> None:
        self.perform(self.sets(key).remove, key, element)

    def counter_read(self, key: str, mode: str = "linearizable") -> Any:
        reply = _only(self._read(self.counters(key).read, key, mode))
        return 0 if reply is None else _number(reply)

    def counter_add(self, key: str, amount: int) -> None:
        self.perform(self.counters(key).update, key, amount)

    def _read(self, commands: str, key: str, mode: str) -> Any:
        if mode == "linearizable":
            reply = self._follow(address := self._leader(), commands, key)
            self._require_leader(address)  # it may have been demoted in between
            return reply
        if self._is_cluster:
            self.command("READONLY")
        try:
            return self._send((self.host, self.port), commands, key)
        except _Redirected as error:
            raise NotLeader("another shard") from error
        finally:
            if self._is_cluster:
                self.command("READWRITE")

    def perform(self, commands: str, key: str, value: object = "") -> Any:
        """Sends the commands of a form to the key's leader, and returns the last reply."""
        return self._follow(self._leader(), commands, key, value)

    def _follow(self, address: Address, commands: str, key: str, value: object = "") -> Any:
        for _ in range(2):  # MOVED may be followed by ASK
            try:
                return self._send(address, commands, key, value)
            except _Redirected as redirect:
                address = self.resolve(redirect.host or self.node.name, redirect.port)
                if not redirect.is_moved:
                    self.command("ASKING", address=address)
        return self._send(address, commands, key, value)

    def _send(self, address: Address, commands: str, key: str, value: object = "") -> Any:
        name = self._key(key)
        scratch = f"{name}:{_random.getrandbits(48):012x}"
        names = {**CONSTANTS, "K": name, "T": scratch, "V": str(value), "WIDE": f"{value:<100}"}
        replies: list[Any] = []
        self._connection(address)
        for step, expected in _parse(commands):
            if step == ["SLEEP"]:
                time.sleep(SLEEP_S)
                continue
            words = [names.get(word, word) for word in step]
            record_response = self.record_request(" ".join(f'"{word}"' if " " in word else word for word in words))
            try:
                replies.append(reply := _without_errors(self.command(*words, address=address)))
            except exceptions.RedisError as error:
                record_response(f"{type(error).__name__}: {error}")
                is_first = len(replies) == commands.startswith("MULTI")  # which has no effect of its own
                if replies:
                    self._connections.pop(address).disconnect()  # discards an open MULTI
                raise _classified(error, is_first=is_first) from error
            record_response("(nil)" if reply is None else reply)
            if expected and _flat(reply) != names.get(expected, expected):
                raise Indefinite(f"unexpected-reply: {words[0]} returned {reply}")
        return replies[-1]

    def _key(self, key: str) -> str:
        return f"{self.prefix}{{{key}}}"

    def standalone(self, requests: Sequence[str]) -> tuple[Standalone, dict[str, str]]:
        pattern = re.escape(self.prefix) + r"\{.*\}"
        keys = dict.fromkeys(word for each in requests for word in each.split() if re.fullmatch(pattern, word))
        code = driver_source("redis", user=self._user()[0])
        return Standalone([f"DEL {key}" for key in keys], program=code), {"PASSWORD": self._password()}

    # Cold data

    _cold_types: ClassVar[Collection[str]] = ()
    """Those that the server has accepted in this run."""

    def load_cold_data(self) -> None:
        stored, unsupported = set(), set()
        for group in self._cold_groups():
            for name, piece in redis_cold_data.pieces(group):
                try:
                    self._send_to_owner(*piece.write)
                    stored.add(name)
                except Unsupported:
                    unsupported.add(name)
        if not stored - unsupported:
            raise Unsupported("the server accepts none of its commands, such as MSET")
        type(self)._cold_types = stored - unsupported

    def count_cold_data(self) -> dict[str, tuple[int, int]]:
        intact, expected = Counter[str](), Counter[str]()
        if self._is_cluster:
            self.command("READONLY")
        for group in self._cold_groups():
            with suppress(exceptions.MovedError):  # another shard has it
                for name, piece in redis_cold_data.pieces(group):
                    if name in self._cold_types:
                        part = f"{name} of {group}" if self._is_cluster else name  # a group may move to another node
                        intact[part] += piece.intact(self.command(*piece.read))
                        expected[part] += len(piece.expected)
        return {f"the cold {name}": (intact[name], expected[name]) for name in expected}

    def _cold_groups(self) -> list[str]:
        return [self._key(f"cold{number}") for number in range(redis_cold_data.GROUPS)]

    def _delete_some_cold_data(self) -> None:
        if self._cold_types:
            with suppress(Definite, Unsupported):  # as on a replica
                self._send_to_owner("DEL", *redis_cold_data.expendable_keys(_random.choice(self._cold_groups())))

    def _send_to_owner(self, *words: object) -> None:
        try:
            self._administer(*words, address=self._leader())
        except Definite as error:
            if not isinstance(moved := error.__cause__, exceptions.MovedError):
                raise
            self._administer(*words, address=self.resolve(moved.host or self.node.name, moved.port))

    # Roles

    def status(self) -> Status | dict[str, Status] | None:
        info = self.info()
        if info.get("loading") == "1":
            return None
        status = Status(role="follower" if _is_replica(info) else "leader" if "role" in info else "ready")
        if (offset := info.get("slave_repl_offset" if _is_replica(info) else "master_repl_offset", "")).isdigit():
            # The offset of a replica without a link may be from an earlier history, so it counts as behind any other.
            position = 1 if info.get("master_link_status") == "down" else int(offset) + 2
            status = Status(role=status.role, commit=position, applied=position)
        if not self._is_cluster:
            return status
        if "cluster_state:ok" not in self.command("CLUSTER", "INFO"):
            return None
        members = self._members()
        own = next(fields for fields in members.values() if "myself" in fields[2])
        return dict.fromkeys(_slot_ranges(members.get(own[3], own))[:1], status)

    def group_of(self, key: str) -> str | None:
        """A shard is named after its first range of slots, which is the same in every run."""
        slot = key_slot(self._key(key).encode())
        for ranges in map(_slot_ranges, self._members().values()) if self._is_cluster else ():
            if any(int(each.split("-")[0]) <= slot <= int(each.split("-")[-1]) for each in ranges):
                return ranges[0]
        return None

    def _members(self) -> dict[str, list[str]]:
        """Returns the fields of CLUSTER NODES by id: id, address, flags and primary, and slots from the ninth on."""
        return {line.split()[0]: line.split() for line in self.command("CLUSTER", "NODES").splitlines()}

    def server_version(self) -> str | None:
        info = self.info()
        return next((info[key] for key in (f"{info.get('server_name')}_version", "redis_version") if key in info), None)

    def settings_warnings(self) -> Iterator[Limit]:
        def setting(name: str) -> str | None:
            return next(map(str, (self._ask("CONFIG", "GET", name) or ())[1:]), None)

        is_replica, is_shown = _is_replica(self.info()), setting("appendonly") is not None
        if not is_shown:
            yield Limit("The server does not show Redis's settings, so check which faults its own can survive.")
        if (directory := setting("dir") or "").startswith("/"):
            yield from self._tmpfs_limits(directory, ("register", "set", "counter"))
        limits = expected_losses(setting, is_replica or self.info().get("connected_slaves", "0") != "0")
        yield from (limit for limit in limits if is_shown or limit.faults == ("failover",))

    # Faults. Not every server has these commands, so only searches use them unasked.

    @fault(effects=[], opt_in=True)
    def snapshot(self) -> Any:
        self._delete_some_cold_data()
        return self._administer("BGSAVE")

    @fault(effects=[], opt_in=True)
    def rewrite_log(self) -> Any:
        self._delete_some_cold_data()
        return self._administer("BGREWRITEAOF")

    @fault(effects=[], target="leader", opt_in=True)
    def switchover(self) -> bool:
        if len(self.nodes) == 1:
            raise Unsupported("there is no replica")
        if self._is_cluster:
            own = self.command("CLUSTER", "MYID")
            replicas = [fields[1].partition("@")[0] for fields in self._members().values() if fields[3] == own]
            if not replicas:
                return False
            self._administer("CLUSTER", "FAILOVER", address=self.resolve(*replicas[0].rsplit(":", 1)))
        elif self._sentinel is not None:
            return self._switch_through_sentinel()
        elif self._administer("PUBSUB", "CHANNELS", "__sentinel__:*"):
            raise Unsupported("Sentinel chooses the leader: add its port to client_ports")
        else:
            self._administer("FAILOVER", "TIMEOUT", 2000)
        return self._soon(lambda: _is_replica(self.info("replication")))

    @switchover.undo
    def switch_back(self) -> None:
        """Without Sentinel or Cluster, a restart restores a server's first role, which may leave no leader, or two."""
        if self._is_cluster or self._sentinel is not None or not _is_replica(info := self.info("replication")):
            return
        leader = self.resolve(info["master_host"], info["master_port"])
        if _is_replica(self.info("replication", address=leader)):
            self._administer("REPLICAOF", "NO", "ONE")
        else:
            self._soon(lambda: "state=online" in self.info("replication", address=leader).get("slave0", ""))
            self._administer("FAILOVER", "TIMEOUT", 2000, address=leader)
        if not self._soon(lambda: not _is_replica(self.info("replication"))):
            raise Indefinite("still a replica")

    def _switch_through_sentinel(self) -> bool:
        before = self._monitored_master()
        self._administer("SENTINEL", "FAILOVER", before["name"], address=self._sentinel)
        return self._soon(lambda: self._monitored_master()["config-epoch"] != before["config-epoch"])

    def _soon(self, condition: Callable[[], bool]) -> bool:
        deadline_s = time.monotonic() + self.timeout / 2
        while not (holds := condition()) and time.monotonic() < deadline_s:
            time.sleep(SLEEP_S)
        return holds

    def _administer(self, *words: object, address: Address | None = None) -> Any:
        try:
            return self.command(*words, address=address)
        except exceptions.ResponseError as error:
            raise (Unsupported if _UNSUPPORTED.search(str(error)) else Definite)(str(error)) from error


@cache
def _parse(commands: str) -> list[tuple[list[str], str]]:
    """Returns the words of each command, with the reply that it requires. A quoted script may contain semicolons."""
    steps = filter(None, map(shlex.split, re.findall(r"""(?:"[^"]*"|'[^']*'|[^;])+""", commands)))
    return [(words[:-2], words[-1]) if "=>" in words else (words, "") for words in steps]


def _classified(error: exceptions.RedisError, *, is_first: bool) -> Exception:
    """After a form's first command, the operation may have taken effect, whatever the error."""
    text = f"{type(error).__name__}: {error}"
    if is_first and isinstance(error, exceptions.AskError):
        return _Redirected(error)
    if isinstance(error, _REJECTIONS) or str(error).startswith(_REJECTION_CODES):
        definite = NotLeader if isinstance(error, exceptions.ReadOnlyError) else Definite
        return definite(text) if is_first else Indefinite(text)
    if isinstance(error, exceptions.ResponseError) and _UNSUPPORTED.search(str(error)):
        return Unsupported(str(error).partition(", with args")[0])
    return Indefinite(text)


def _without_errors(reply: Any) -> Any:
    """EXEC succeeds even if its commands fail."""
    for item in reply if isinstance(reply, list) else ():
        if isinstance(item, Exception):
            raise item
    return reply


def _flat(reply: Any) -> str:
    return ",".join(map(_flat, reply)) if isinstance(reply, list) else str(reply)


def _only(reply: Any) -> Any:
    return reply[0] if isinstance(reply, list) and len(reply) == 1 else reply


def _number(reply: Any) -> Any:
    """Anything but an integer stays as it is, for the checkers to report."""
    try:
        number = float(reply)
    except (TypeError, ValueError):
        return reply
    return int(number) if number.is_integer() else reply


def _is_replica(info: dict[str, str]) -> bool:
    return info.get("role") in ("slave", "replica")


def _slot_ranges(member: list[str]) -> list[str]:
    return [field for field in member[8:] if not field.startswith("[")]  # brackets mark a slot that is migrating
