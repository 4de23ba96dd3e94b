"""Collects what a compose file says about the ports of a service, and ranks them as client ports."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from raftstorm.harness.backends.compose.project import Project
from raftstorm.harness.backends.compose.service_definition import Service
from raftstorm.harness.backends.compose.software import exposed_ports, identify, settings

NOT_FOR_CLIENTS: Final = frozenset(
    {2380, 2888, 3888, 4369, 25672, 6222, 8222, 7199, 8300, 8301, 8302, 8201, 9300, 9600, 9009, 9234, 7946, 4567, 4568}
    | {4444, 10080, 15672, 15692, 16379, 9100, 9404, 9644, 20160, 33061, 7848, 26656}
)
"""The usual peer, metrics and administration ports of well-known servers."""
_INTERNAL_SETTING: Final = re.compile(
    r"peer|raft|gossip|cluster|serf|replicat|transport|controller|internal|inter_?(broker|node|server)|election|"
    r"metric|prometheus|jmx|admin|status|monitor|console|debug|pprof|health|management|restapi|join|seed|bus|registry|pandaproxy"
)
_CLIENT_SETTING: Final = re.compile(r"client|sql|external|(^|[-_.])api")
_LOCAL_HOSTS: Final = frozenset({"", "0.0.0.0", "[::]", "*"})
_ADDRESS: Final = re.compile(r"(?:(\w+)://)?(?:[^\s,/@]*@)?([\w.-]*|\[::\]|\*):(\d{2,5})\b(?![.:]\d)")
_OWN_PORT: Final = re.compile(r"(^|[-_.]|client)port(_number)?$")
_REMOTE_PORT: Final = re.compile(
    r"master|primary|backend|upstream|remote|announce|advertise|(^|_)(db|database|smtp|e?mail)_"
)


@dataclass(frozen=True)
class Ports:
    """The evidence about one node's ports."""

    listed: tuple[int, ...]
    """From `ports` and `expose`."""
    configured: tuple[int, ...]
    """From its own settings, and from the addresses at which other services reach it."""
    default: int | None
    """The usual client port of its software."""
    preferred: frozenset[int]
    internal: frozenset[int]
    dialed: frozenset[int]
    """Those at which the other nodes of its role reach it."""
    exposed: tuple[int, ...] = ()
    """From its Dockerfile, which other services may share."""

    @property
    def candidates(self) -> list[int]:
        """The ports that clients might use, best first."""
        ports = [port for port in (*self.listed, *self.configured) if port not in self.internal]
        ranked = sorted(dict.fromkeys(ports), key=self._rank)
        implied = [self.default] if self.default else self.exposed
        return ranked or [port for port in implied if port not in self.internal]

    @property
    def ambiguous(self) -> bool:
        """Whether the file gives no reason to prefer the best candidate to the next."""
        best = [self._rank(port) for port in self.candidates[:2]]
        return len(best) == 2 and best[0] == best[1]

    def _rank(self, port: int) -> tuple[bool, ...]:
        return port not in self.listed, port != self.default, port not in self.preferred, port in self.dialed


def find_ports(project: Project, name: str) -> Ports:
    service, default = project.services[name], identify(project.services[name]).port
    uses = [use for other in project.services.values() for use in _uses(other, service)]
    internal = {port for label, port, own in uses if own and _INTERNAL_SETTING.search(label)}
    preferred = {port for label, port, own in uses if own and _CLIENT_SETTING.search(label)} - internal
    plain = {port for label, port, own in uses if own and not _INTERNAL_SETTING.search(label)}
    # One port may serve both peers and clients, as in `--listen-addr=:26257 --join=db1:26257`.
    internal = (internal - plain - ({default} if not plain else set())) | (NOT_FOR_CLIENTS - preferred)
    peers = [other for other, role in project.roles.items() if other != name and role == project.roles.get(name)]
    return Ports(
        listed=tuple(dict.fromkeys(port for member in project.network_group(name) for port in member.ports)),
        configured=tuple(dict.fromkeys(port for _, port, _ in sorted(uses, key=lambda use: not use[2]))),
        default=default,
        preferred=frozenset(preferred),
        internal=frozenset(internal),
        dialed=frozenset(port for other in peers for _, port, _ in _uses(project.services[other], service)),
        exposed=exposed_ports(service),
    )


def _uses(source: Service, target: Service) -> Iterator[tuple[str, int, bool]]:
    """Yields each port of `target` in the settings of `source`, with the setting's name and whether they are one."""
    own = source is target
    for key, value in settings(source):
        if own and value.isdecimal() and _OWN_PORT.search(key) and not _is_remote(key, source):
            found = [("", value)]
        else:
            found = [
                (scheme, port)
                for scheme, host, port in _ADDRESS.findall(value)
                if host in target.host_names or (own and host in _LOCAL_HOSTS)
            ]
        # The scheme of a Kafka listener is its name, as in CONTROLLER://:9093.
        yield from ((f"{key} {scheme}", int(port), own) for scheme, port in found if 0 < int(port[:6]) < 65536)


def _is_remote(key: str, service: Service) -> bool:
    """Returns True for the port of another server, such as SMTP_PORT beside SMTP_HOST=mail."""
    hosts = [
        value for name, value in settings(service) if name in (key.replace("port", word) for word in ("host", "server"))
    ]
    is_elsewhere = any(host not in (*_LOCAL_HOSTS, *service.host_names, "localhost", "127.0.0.1") for host in hosts)
    return is_elsewhere or bool(_REMOTE_PORT.search(key))
