"""Decides whether the code, commands and hosts that a stored result names may be used.

Results are shared as artifacts, so opening one must not run what its author chose. An option's value is used only if

- the user names it on the command line, or
- this user made the result on this machine, or
- it consists of files that git tracks in the current checkout.

A result proves the second with a signature of each such option, under a key that never leaves the user's home
directory.
"""

from __future__ import annotations

import hmac
import os
import secrets
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any, Final

from raftstorm.harness.errors import UntrustedCode
from raftstorm.harness.plugins.system_loader import is_location, split
from raftstorm.results.storage.replay_command import explicit_options
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder

SIGNATURES: Final = "signatures"
IMAGES_SIGNATURE: Final = "images_signature"
GIT_TIMEOUT_S: Final = 5.0
_PLUGIN_OPTIONS: Final = ("system", "plugin", "workload", "nemesis", "checker")
_FILE_OPTIONS: Final = ("compose", "server", "upgrade-to")


@dataclass(frozen=True)
class Origin:
    """What a result records about who made it."""

    signatures: object
    """The result of `sign`, as it was stored."""

    @classmethod
    def of_run(cls, folder: RunFolder) -> Origin:
        return cls(folder.info().signatures)

    def vouches_for(self, name: str, value: str) -> bool:
        """Returns whether this user, on this machine, gave an option this value."""
        stored = self.signatures.get(name) if isinstance(self.signatures, Mapping) else None
        return stored is not None and stored == _signature(name, value)


def sign(options: Mapping[str, Any]) -> dict[str, str]:
    """Returns the signatures to store with these options."""
    signatures = {name: _signature(name, value) for name, value in explicit_options(options).items()}
    return {name: signature for name, signature in signatures.items() if signature is not None}


def sign_images(ids: Mapping[str, str]) -> str | None:
    return _signature("images", repr(sorted(ids.items())))


def trusted_images(run: RunInfo) -> dict[str, str]:
    """Returns the id of each service's image, if this user ran them from this directory. An image is code too."""
    ids, signature = run.image_ids, run.tested.get(IMAGES_SIGNATURE)
    return ids if signature and signature == sign_images(ids) else {}


def require_trusted(stored: Mapping[str, Any], named: Mapping[str, Any], origin: Origin) -> None:
    """Raises UntrustedCode unless each stored option that the user has not `named` again may be used."""
    untrusted = {
        name: value
        for name, value in explicit_options(stored).items()
        if named.get(name) is None and not origin.vouches_for(name, value) and not _is_tracked(name, value)
    }
    if untrusted:
        raise UntrustedCode(untrusted)


def _signature(name: str, value: str) -> str | None:
    """Relative paths are signed with the current directory, since they lead to other code elsewhere."""
    if (key := _key()) is None:
        return None
    text = "\0".join([name, value, *map(os.path.abspath, value.split(","))])
    return hmac.new(key, text.encode(errors="backslashreplace"), "sha256").hexdigest()[:32]


def _key() -> bytes | None:
    """Returns the user's key, which is created on first use, or None if there is no place for it."""
    try:
        path = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state", "raftstorm", "key")
        if not path.exists():
            path.parent.mkdir(parents=True, exist_ok=True)
            with NamedTemporaryFile(dir=path.parent, buffering=0) as file, suppress(FileExistsError):
                file.write(secrets.token_bytes(32))
                os.link(file.name, path)  # of two processes, one wins, and neither sees half a key
        return path.read_bytes() or None
    except (OSError, RuntimeError):
        return None


def _is_tracked(name: str, value: str) -> bool:
    if name in _PLUGIN_OPTIONS:
        files = [split(entry)[0] for entry in value.split(",") if is_location(entry)]
        return all(file.endswith(".py") and _git_tracks(file) for file in files)
    if name == "node-source":
        return _git_tracks(f"{value}/__init__.py")
    return name in _FILE_OPTIONS and _git_tracks(value)


def _git_tracks(path: str) -> bool:
    # Git drops the component before "..", but the kernel follows it if it is a link.
    if ".." in Path(path).parts or not os.path.isfile(path):
        return False
    command = ["git", "-c", "core.fsmonitor=false", "--literal-pathspecs", "ls-files", "--error-unmatch", "--", path]
    try:
        result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=GIT_TIMEOUT_S)
    except (OSError, ValueError, subprocess.SubprocessError):
        return False
    return result.returncode == 0
