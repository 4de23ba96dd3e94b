"""SSH connections to the hosts of an inventory."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Iterable
from contextlib import nullcontext, suppress
from copy import copy
from itertools import product
from typing import Final

import paramiko
from paramiko.agent import AgentSSH
from paramiko.pkey import PublicBlob

from raftstorm.harness.backends.control.ssh import Endpoint, SshControl
from raftstorm.harness.backends.ssh.inventory import SUDO, Host
from raftstorm.harness.backends.ssh.ssh_config import AGENT_VARIABLE
from raftstorm.harness.errors import CannotRun

_WITHOUT_SUDO: Final = 'env PATH="$PATH:/usr/sbin:/sbin"'
"""Extends PATH, because iptables is usually only on root's."""
_WITH_SUDO: Final = "sudo -n env"


class HostConnections:
    """One SSH connection per host, which the caller must close. Raises CannotRun if a login key is unavailable."""

    def __init__(self, hosts: Iterable[Host]) -> None:
        self._agents: list[_Agent] = []
        self.controls: dict[str, SshControl] = {}
        try:
            for host in hosts:
                self.controls[host.name] = SshControl(self._endpoint(host))
        except CannotRun:  # no control has connected yet
            self._close_agents()
            raise

    def _endpoint(self, host: Host) -> Endpoint:
        return Endpoint(
            name=host.name,
            host=host.address,
            port=host.port,
            host_keys=host.host_keys,
            client_keys=self._offered_keys(host),
            user=host.user,
            through=_WITH_SUDO if host.become == SUDO else _WITHOUT_SUDO,
            jump=None if host.jump is None else self._endpoint(host.jump),
            policy=host.policy,
        )

    def _offered_keys(self, host: Host) -> tuple[paramiko.PKey, ...]:
        """Returns the login keys with their certificates and then without, as far as the policy allows them."""
        keys = self._client_keys(host)
        pairs = product(host.certificates, keys)
        certified = [_with_certificate(key, certificate) for certificate, key in pairs if _certifies(certificate, key)]
        offered = tuple(filter(host.policy.allows_login_key, [*certified, *keys]))
        if not offered:
            raise CannotRun(f"Host {host.name}: PubkeyAcceptedAlgorithms or RequiredRSASize rules out every login key.")
        return offered

    def _client_keys(self, host: Host) -> tuple[paramiko.PKey, ...]:
        """Returns the login key from the inventory, or else those of the SSH configuration and of the agent.

        The inventory's key is tried alone, because hosts may limit failed attempts."""
        named = host.client_key
        if named is not None and named.can_sign():
            return (named,)
        wanted = host.identities if named is None else (named,)
        keys = tuple(key for key in wanted if key.can_sign())
        with suppress(CannotRun) if keys else nullcontext():
            takes_any, public = named is None and not host.identities_only, [key.asbytes() for key in wanted]
            keys += tuple(key for key in self._agent_keys(host) if takes_any or key.asbytes() in public)
        if keys:
            return keys
        if named is not None:
            raise CannotRun(f"Host {host.name}: no SSH agent holds the 'key' {host.key_path}: add it with ssh-add.")
        raise CannotRun(
            f"Host {host.name} has no 'key' in the inventory, and no SSH agent holds one: set 'key', or add a "
            "key with ssh-add."
        )

    def _agent_keys(self, host: Host) -> tuple[paramiko.PKey, ...]:
        """Returns the SSH agent's keys over a new agent connection, since hosts log in concurrently."""
        path = os.environ.get(AGENT_VARIABLE) if host.agent_socket is None else host.agent_socket
        if not path:
            return ()
        try:
            agent = _Agent(path)
        except (paramiko.SSHException, OSError) as error:
            reason = error.strerror if isinstance(error, OSError) else error
            which = "" if host.agent_socket is None else f" of IdentityAgent {path}"
            raise CannotRun(
                f"The SSH agent{which} does not respond ({reason}): start it, or set a 'key' in the inventory."
            ) from error
        self._agents.append(agent)
        return agent.get_keys()

    async def close(self) -> None:
        await asyncio.gather(*(control.close() for control in self.controls.values()))
        self._close_agents()

    def _close_agents(self) -> None:
        for agent in self._agents:
            agent.close()


class _Agent(AgentSSH):
    """paramiko's class reaches only the agent of the environment, and hides a failure to connect. Raises OSError."""

    def __init__(self, path: str) -> None:
        super().__init__()
        self._socket = socket.socket(socket.AF_UNIX)
        try:
            self._socket.connect(path)
            self._connect(self._socket)  # type: ignore[attr-defined]
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._socket.close()


def _certifies(certificate: PublicBlob, key: paramiko.PKey) -> bool:
    """A certificate has its type, a nonce, and then the same fields as follow the type of its key."""
    certified, public = paramiko.Message(certificate.key_blob), paramiko.Message(key.asbytes())
    certified.get_binary()
    certified.get_binary()
    public.get_binary()
    return certified.get_remainder().startswith(public.get_remainder())


def _with_certificate(key: paramiko.PKey, certificate: PublicBlob) -> paramiko.PKey:
    """Returns a copy, because the key is also tried by itself, and by other hosts."""
    presenting = paramiko.AgentKey(key.agent, key.blob) if isinstance(key, paramiko.AgentKey) else copy(key)
    presenting.public_blob = certificate
    return presenting
