"""Reads the file of RevokedHostKeys, which is a list of public keys or one of OpenSSH's binary revocation lists."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import paramiko

from raftstorm.harness.backends.control.ssh_keys import public_text
from raftstorm.harness.errors import BadInput
from raftstorm.results.storage.file_bytes import MIB, read_limited

MAX_BYTES: Final = 64 * MIB
_KRL: Final = b"SSHKRL\n\0"
_KEY_LINE: Final = re.compile(r"(?:^|\s)(?P<type>(?:ssh|ecdsa|sk)-\S+)\s+(?P<key>AAAA[A-Za-z0-9+/=]+)")
_REVOKED_EXIT_CODE: Final = 1


def without_revoked(keys: Sequence[paramiko.PKey], path: Path) -> list[paramiko.PKey]:
    """Raises BadInput if the file cannot be read, since ssh then trusts no host either."""
    try:
        data = read_limited(path, MAX_BYTES)
        if data.startswith(_KRL):
            return [key for key in keys if not _is_in_revocation_list(key, path)]
        listed = _listed_keys(data.decode(errors="replace"))
    except (OSError, ValueError) as error:
        raise BadInput(
            f"the RevokedHostKeys file {path} cannot be read: {getattr(error, 'strerror', error)}"
        ) from error
    return [key for key in keys if key.get_base64() not in listed]


def _listed_keys(text: str) -> set[str]:
    keys = set()
    for number, line in enumerate(map(str.strip, text.splitlines()), 1):
        if not line or line.startswith("#"):
            continue
        match = _KEY_LINE.search(line)
        if match is None or "-cert-" in match["type"]:
            raise ValueError(f"line {number} is not a plain public key")
        keys.add(match["key"])
    return keys


def _is_in_revocation_list(key: paramiko.PKey, path: Path) -> bool:
    command = ["ssh-keygen", "-Q", "-f", str(path), "/dev/stdin"]
    result = subprocess.run(command, input=f"{public_text(key)}\n", capture_output=True, text=True, errors="replace")
    if result.returncode not in (0, _REVOKED_EXIT_CODE):
        raise ValueError(result.stderr.strip().rstrip("."))
    return result.returncode == _REVOKED_EXIT_CODE
