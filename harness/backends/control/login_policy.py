"""Restrictions on an SSH connection: its algorithms, its keys and its source address."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import paramiko

_RSA: Final = ("rsa-sha2-512", "rsa-sha2-256")
"""The signature algorithms of an RSA key; the key itself is called ssh-rsa."""
_CERTIFICATE: Final = "-cert-v01@openssh.com"


@dataclass(frozen=True)
class LoginPolicy:
    """The default restricts nothing."""

    algorithms: Mapping[str, Collection[str]] = field(default_factory=dict, hash=False)
    """The allowed algorithms of each kind that is restricted, under paramiko's name for it, such as "kex"."""
    min_rsa_bits: int = 0
    family: int = 0
    """The address family, or 0 for any."""
    source_address: str | None = None

    def disabled_algorithms(self) -> dict[str, list[str]]:
        """Returns the argument of that name for a transport, which names a certificate's algorithm like its key's."""
        return {
            kind: [name for name in supported_algorithms(kind) if {name, name + _CERTIFICATE}.isdisjoint(allowed)]
            for kind, allowed in self.algorithms.items()
        }

    def allows_host_key(self, key: paramiko.PKey) -> bool:
        return self._allows(key, "keys", signature_algorithms(key.get_name()))

    def allows_login_key(self, key: paramiko.PKey) -> bool:
        key_type = key.public_blob.key_type if key.public_blob else key.get_name()
        return self._allows(key, "pubkeys", signature_algorithms(key_type))

    def _allows(self, key: paramiko.PKey, kind: str, algorithms: Sequence[str]) -> bool:
        if key.get_name().startswith("ssh-rsa") and key.get_bits() < self.min_rsa_bits:
            return False
        return kind not in self.algorithms or any(name in self.algorithms[kind] for name in algorithms)


def supported_algorithms(kind: str) -> Sequence[str]:
    """paramiko has these lists as attributes of an open transport, and otherwise only under their private names."""
    names: Sequence[str] = getattr(paramiko.Transport, f"_preferred_{kind}")
    return names


def signature_algorithms(key_type: str) -> Sequence[str]:
    if not key_type.startswith("ssh-rsa"):
        return (key_type,)
    return [key_type.replace("ssh-rsa", name) for name in _RSA]
