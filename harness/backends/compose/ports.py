"""Collects what a compose file says about the ports of a service, and ranks them as client ports."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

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


class _Rank(NamedTuple):
    """A sort key for a node's ports. The lowest is the likeliest client port."""

    is_not_listed: bool
    is_not_default: bool
    is_not_preferred: bool
    is_dialed_by_peers: bool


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
    """Those in a setting whose name suggests clients."""
    internal: frozenset[int]
    """Those for peers, metrics or administration."""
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

    def _rank(self, port: int) -> _Rank:
        return _Rank(port not in self.listed, port != self.default, port not in self.preferred, port in self.dialed)


class _Mention(NamedTuple):
    """A port in a variable or option."""

    port: int
    label: str
    """The name of the setting, and the scheme of the address. Kafka uses the name of a listener as its scheme."""


def find_ports(project: Project, name: str) -> Ports:
    service, default = project.services[name], identify(project.services[name]).port
    own_mentions = list(_mentions(service, service))
    all_mentions = [each for other in project.services.values() for each in _mentions(other, service)]
    named_internal = {each.port for each in own_mentions if _INTERNAL_SETTING.search(each.label)}
    named_otherwise = {each.port for each in own_mentions if not _INTERNAL_SETTING.search(each.label)}
    preferred = {each.port for each in own_mentions if _CLIENT_SETTING.search(each.label)} - named_internal
    # One port may serve both peers and clients, as in `--listen-addr=:26257 --join=db1:26257`.
    # If only internal settings name any port, the software's default client port still counts as one for clients.
    also_for_clients = named_otherwise or (named_internal & {default})
    peers = [other for other, role in project.roles.items() if other != name and role == project.roles.get(name)]
    return Ports(
        listed=tuple(dict.fromkeys(port for member in project.network_group(name) for port in member.ports)),
        configured=tuple(dict.fromkeys(each.port for each in (*own_mentions, *all_mentions))),
        default=default,
        preferred=frozenset(preferred),
        internal=frozenset((named_internal - also_for_clients) | (NOT_FOR_CLIENTS - preferred)),
        dialed=frozenset(each.port for peer in peers for each in _mentions(project.services[peer], service)),
        exposed=exposed_ports(service),
    )


def _mentions(source: Service, target: Service) -> Iterator[_Mention]:
    """Yields the ports of `target` that the settings of `source` mention, as in PORT=80 or URL=http://target:80."""
    hosts = set(target.host_names)
    if source is target:
        hosts |= _LOCAL_HOSTS
    for key, value in settings(source):
        if source is target and _is_port(value) and _sets_own_port(key, source):
            yield _Mention(int(value), key)
        for scheme, host, port in _ADDRESS.findall(value):
            if host in hosts and _is_port(port):
                yield _Mention(int(port), f"{key} {scheme}")


def _is_port(text: str) -> bool:
    return text.isdecimal() and 0 < int(text[:6]) < 65536  # `int` rejects very long numbers


def _sets_own_port(key: str, service: Service) -> bool:
    """Returns True for a setting such as HTTP_PORT, but not for CACHE_PORT beside CACHE_HOST=redis."""
    if not _OWN_PORT.search(key) or _REMOTE_PORT.search(key):
        return False
    host_keys = (key.replace("port", "host"), key.replace("port", "server"))
    hosts = {value for name, value in settings(service) if name in host_keys}
    return hosts <= {*_LOCAL_HOSTS, *service.host_names, "localhost", "127.0.0.1"}
