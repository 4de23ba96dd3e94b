"""Finds the Docker engine to use.

The precedence is that of the docker command: DOCKER_HOST, DOCKER_CONTEXT, then the current context. Without any of
them, the standard, rootless and Podman sockets are tried in turn.

The docker library's `ContextAPI` is not used. It finds no context unless config.json exists, and it drops TLS from a
context that has no client certificate.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.harness.errors import CannotRun

_DEFAULT_SOCKET: Final = "unix:///var/run/docker.sock"
_PODMAN: Final = "unix:///run/podman/podman.sock"
_DEFAULT: Final = "default"
"""The name that stands for no context."""


@dataclass(frozen=True)
class Tls:
    """The PEM files for a TLS connection. With `verify`, the engine's certificate must be signed by `authority`."""

    authority: Path | None
    certificate: Path | None
    key: Path | None
    verify: bool


@dataclass(frozen=True)
class EngineAddress:
    url: str
    named_by: str = ""
    """The setting that chose this engine; empty if none did, and it was found at a usual address."""
    tls: Tls | None = None


class _Config(msgspec.Struct, rename="camel"):
    current_context: str = ""


class _Endpoint(msgspec.Struct, rename={"host": "Host", "skips_verification": "SkipTLSVerify"}):
    host: str
    skips_verification: bool = False


class _Endpoints(msgspec.Struct):
    docker: _Endpoint


class _Context(msgspec.Struct, rename="pascal"):
    endpoints: _Endpoints


def find_engine() -> EngineAddress:
    """Returns the configured engine's address. Raises CannotRun if the selected context does not exist."""
    if host := os.environ.get("DOCKER_HOST"):
        return EngineAddress(host, "DOCKER_HOST", _tls_from_environment())
    for named_by, name in (
        ("DOCKER_CONTEXT", os.environ.get("DOCKER_CONTEXT")),
        ("`docker context use`", _current_context()),
    ):
        if name:
            return _default_engine() if name == _DEFAULT else _context_engine(name, named_by)
    return _default_engine()


def is_local() -> bool:
    """Returns True if the address suggests that the engine shares this machine's kernel."""
    try:
        return sys.platform == "linux" and find_engine().url.startswith("unix://")
    except CannotRun:
        return False  # using it will report the reason


def check_socket(path: str) -> None:
    """Raises OSError if nothing listens on this Unix socket."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)


def _default_engine() -> EngineAddress:
    for url in (_DEFAULT_SOCKET, *_other_sockets()):
        with suppress(OSError):
            check_socket(url.removeprefix("unix://"))
            return EngineAddress(url)
    return EngineAddress(_DEFAULT_SOCKET)


def _other_sockets() -> Iterator[str]:
    """Yields the sockets of rootless Docker, rootless Podman and rootful Podman."""
    own = os.environ.get("XDG_RUNTIME_DIR") or f"/run/user/{os.getuid()}"
    yield from (f"unix://{own}/docker.sock", f"unix://{own}/podman/podman.sock", _PODMAN)


def _configuration() -> Path:
    """Returns the docker command's configuration directory."""
    return Path(os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker")


def _current_context() -> str:
    """Returns the current context, if any. Like the docker command, ignore an unreadable configuration."""
    try:
        return msgspec.json.decode((_configuration() / "config.json").read_bytes(), type=_Config).current_context
    except (OSError, msgspec.DecodeError):
        return ""


def _context_engine(name: str, named_by: str) -> EngineAddress:
    contexts = _configuration() / "contexts"
    folder = sha256(name.encode()).hexdigest()
    try:
        context = msgspec.json.decode((contexts / "meta" / folder / "meta.json").read_bytes(), type=_Context)
    except (OSError, msgspec.DecodeError) as error:
        raise CannotRun(
            f"{named_by} selects the docker context {name!r}, which does not exist or names no engine: "
            "`docker context ls` lists all contexts."
        ) from error
    endpoint = context.endpoints.docker
    files = contexts / "tls" / folder / "docker"
    uses_tls = files.is_dir() or endpoint.skips_verification
    tls = _tls(files, verify=not endpoint.skips_verification) if uses_tls else None
    return EngineAddress(endpoint.host, f"the context {name!r} ({named_by})", tls)


def _tls_from_environment() -> Tls | None:
    folder, verify = os.environ.get("DOCKER_CERT_PATH"), bool(os.environ.get("DOCKER_TLS_VERIFY"))
    return _tls(Path(folder) if folder else _configuration(), verify=verify) if folder or verify else None


def _tls(folder: Path, *, verify: bool) -> Tls:
    authority, certificate, key = (
        path if path.exists() else None for path in (folder / f"{name}.pem" for name in ("ca", "cert", "key"))
    )
    return Tls(authority, certificate, key, verify)
