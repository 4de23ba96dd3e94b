"""Keys for one run: freshly made, kept in memory, and known to both sides in advance.

The harness also makes the nodes' host keys, so they can be pinned without trust on first use. They are ECDSA keys,
since paramiko cannot generate Ed25519 keys.
"""

from __future__ import annotations

import io

import paramiko


def generate() -> paramiko.PKey:
    return paramiko.ECDSAKey.generate(bits=256)


def private_text(key: paramiko.PKey) -> str:
    """Serialise a private key in the format of an sshd host key."""
    text = io.StringIO()
    key.write_private_key(text)
    return text.getvalue()


def public_text(key: paramiko.PKey) -> str:
    """One line of an authorized_keys file."""
    return f"{key.get_name()} {key.get_base64()}"
