"""Opens authenticated SSH connections. Host keys must be known in advance.

paramiko's timeouts follow the wall clock, which can jump, so they are disabled in favour of monotonic deadlines.
"""

from __future__ import annotations

import math
import socket
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import paramiko

from raftstorm.harness.backends.control.login_policy import LoginPolicy, signature_algorithms

KEEPALIVE_S: Final = 15
"""The keepalive interval, which stops firewalls from dropping idle connections."""
DEAD_PEER_TIMEOUT_S: Final = 120
"""How long data may stay unacknowledged before the connection is given up."""
LOG: Final = "raftstorm.ssh"


class LoginRefused(paramiko.SSHException):
    """A permanent failure, such as a wrong host key or a rejected login."""


@dataclass(frozen=True)
class Endpoint:
    """An SSH server with its known host keys and the login keys to try.

    `through` is an optional `env` prefix for commands."""

    name: str
    host: str
    port: int
    host_keys: tuple[paramiko.PKey, ...]
    client_keys: tuple[paramiko.PKey, ...]
    user: str = "root"
    through: str = ""
    jump: Endpoint | None = None
    """The host through which this one is reached."""
    policy: LoginPolicy = field(default_factory=LoginPolicy)


class _Tunnel(paramiko.Transport):
    """A connection through a channel of a jump host's connection, which ends with it."""

    def __init__(self, jump: Endpoint, target: tuple[str, int], deadline: float) -> None:
        self._outer, _ = connect_and_log_in(jump, deadline)
        try:
            with abort_at_deadline(partial(_close, self._outer), deadline):
                super().__init__(self._outer.open_channel("direct-tcpip", target, ("127.0.0.1", 0)))
        except BaseException:
            _close(self._outer)
            raise

    def close(self) -> None:
        _close(self._outer)
        super().close()


def connect_and_log_in(endpoint: Endpoint, deadline: float) -> tuple[paramiko.Transport, paramiko.PKey]:
    """Connects and logs in by a monotonic deadline. Returns the transport and the accepted key.

    sshd disconnects after a few rejected keys, so the rest are tried on a new connection. Raises SSHException
    (including LoginRefused), EOFError or OSError.
    """
    keys: Sequence[paramiko.PKey] = endpoint.client_keys
    while keys:
        transport = _handshake(endpoint, deadline)
        try:
            with abort_at_deadline(partial(_close, transport), deadline):
                accepted, keys = _log_in(endpoint, transport, keys)
        except BaseException:
            _close(transport)
            raise
        if accepted is not None:
            return transport, accepted
        _close(transport)
    tried = "any of our keys" if len(endpoint.client_keys) > 1 else "our key"
    raise LoginRefused(
        f"Authentication failed: {endpoint.host} port {endpoint.port} does not accept {tried} for {endpoint.user}"
    )


def _handshake(endpoint: Endpoint, deadline: float) -> paramiko.Transport:
    """Performs the SSH handshake and verifies the host key."""
    transport: paramiko.Transport
    if endpoint.jump is not None:
        transport = _Tunnel(endpoint.jump, (endpoint.host, endpoint.port), deadline)
    else:
        transport = paramiko.Transport(_connect(endpoint, deadline))
    try:
        if isinstance(transport.sock, socket.socket):
            _enable_keepalive(transport.sock)
        transport.set_log_channel(LOG)
        transport.banner_timeout = transport.auth_timeout = transport.clear_to_send_timeout = math.inf
        transport.disabled_algorithms = endpoint.policy.disabled_algorithms()
        options = transport.get_security_options()
        options.key_types = _algorithms(endpoint.host_keys, options.key_types)
        with abort_at_deadline(partial(_close, transport), deadline):
            transport.start_client()
        _check_host_key(endpoint, transport.get_remote_server_key())
    except BaseException:
        _close(transport)
        raise
    return transport


def _connect(endpoint: Endpoint, deadline: float) -> socket.socket:
    """Tries each of the host's addresses that the policy allows. Raises the error of the last."""
    policy = endpoint.policy
    source = None if policy.source_address is None else (policy.source_address, 0)
    addresses = socket.getaddrinfo(endpoint.host, endpoint.port, policy.family, socket.SOCK_STREAM)
    *others, last = [(str(address[0]), endpoint.port) for *_, address in addresses]
    for address in others:
        with suppress(OSError):
            return socket.create_connection(address, seconds_left(deadline), source)
    return socket.create_connection(last, seconds_left(deadline), source)


def _close(transport: paramiko.Transport) -> None:
    """Closes the transport and its socket, which paramiko leaves open if the handshake has not happened."""
    transport.close()
    transport.sock.close()


def _enable_keepalive(connection: socket.socket) -> None:
    """Enables TCP keepalives, which detect a dead connection independently of the wall clock."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (
        ("TCP_KEEPIDLE", KEEPALIVE_S),
        ("TCP_KEEPINTVL", KEEPALIVE_S),
        ("TCP_KEEPCNT", DEAD_PEER_TIMEOUT_S // KEEPALIVE_S),
        ("TCP_USER_TIMEOUT", DEAD_PEER_TIMEOUT_S * 1000),
    ):
        if (option := getattr(socket, name, None)) is not None:  # not every system has them all
            connection.setsockopt(socket.IPPROTO_TCP, option, value)


def _algorithms(keys: Iterable[paramiko.PKey], others: Iterable[str]) -> tuple[str, ...]:
    """Returns the host key algorithms with the known key types first.

    The others follow, so that an error can show an unexpected key."""
    known = [name for key in keys for name in signature_algorithms(key.get_name())]
    return tuple(dict.fromkeys([*known, *others]))


def _check_host_key(endpoint: Endpoint, presented: paramiko.PKey) -> None:
    if presented not in endpoint.host_keys:
        known = ", ".join(_fingerprint(key) for key in endpoint.host_keys)
        raise LoginRefused(
            f"{endpoint.host} port {endpoint.port} presents the host key {_fingerprint(presented)}, but the known one "
            f"is {known}: it is another host, was reinstalled, or is being impersonated"
        )


def _fingerprint(key: paramiko.PKey) -> str:
    return f"{key.get_name()} {key.fingerprint}"


def _log_in(
    endpoint: Endpoint, transport: paramiko.Transport, keys: Sequence[paramiko.PKey]
) -> tuple[paramiko.PKey | None, Sequence[paramiko.PKey]]:
    """Tries the login keys. Returns the accepted key, or None and the remaining keys to try on a new connection."""
    for index, key in enumerate(keys):
        try:
            further_methods = transport.auth_publickey(endpoint.user, key)
        except paramiko.BadAuthenticationType:
            break
        except paramiko.AuthenticationException:
            if not transport.is_active():
                # The last one may not have been considered; but if it was the first, a retry would end the same.
                return None, keys[max(index, 1) :]
            continue
        if further_methods:
            raise LoginRefused(
                f"{endpoint.host} port {endpoint.port} accepts our key but also needs {' or '.join(further_methods)}"
            )
        return key, ()
    return None, ()


# Enforces monotonic deadlines on blocking calls that have no timeout of their own.


@contextmanager
def abort_at_deadline(abort: Callable[[], object], deadline: float) -> Iterator[None]:
    """At the deadline, call `abort` from another thread to unblock the body, then raise TimeoutError."""
    expired = threading.Event()

    def give_up() -> None:
        expired.set()
        abort()

    timer = threading.Timer(seconds_left(deadline), give_up)
    timer.daemon = True
    timer.start()
    try:
        yield
    except Exception as error:
        if expired.is_set():
            raise TimeoutError from error
        raise
    finally:
        timer.cancel()
    if expired.is_set():
        raise TimeoutError


def seconds_left(deadline: float) -> float:
    """Returns the seconds left until the deadline. Raises TimeoutError if it has passed."""
    seconds = deadline - time.monotonic()
    if seconds <= 0:
        raise TimeoutError
    return seconds
