"""Parses the inventory, a TOML file of SSH hosts (docs/reference/backends.md).

Key files are read too, so that every error is reported with its line before any host is contacted.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path
from typing import Any, Final

import msgspec
import paramiko
from paramiko.pkey import PublicBlob

from raftstorm.checkers.errors import describe_validation_error
from raftstorm.harness.backends.control.known_hosts import SSH_PORT, known_keys, parse_key
from raftstorm.harness.backends.control.login_policy import LoginPolicy
from raftstorm.harness.backends.ssh.revoked_keys import without_revoked
from raftstorm.harness.backends.ssh.ssh_config import HOP, HostOptions, host_options
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.layout import CLIENT_PORT, PEER_PORT
from raftstorm.harness.toml_file import TomlFile, check_names, read_toml, with_final_period
from raftstorm.results.storage.file_bytes import MIB, TooLarge, read_limited

SUDO: Final = "sudo"
NONE: Final = "none"
ROOT: Final = "root"
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")
FOLDER: Final = re.compile(r"/[A-Za-z0-9_.-]+(/[A-Za-z0-9_.-]+)*")
"""The allowed directory names. LD_PRELOAD cannot contain spaces or colons."""
_ADDRESS: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*|\[?[0-9A-Fa-f:.]+\]?")

MAX_FILE_BYTES: Final = 64 * MIB
"""The limit for a file of keys."""
MAX_NESTING: Final = 8
"""The limit for jump hosts, which may form a loop."""
KNOWN_HOSTS: Final = "~/.ssh/known_hosts"
OTHER_KNOWN_HOSTS: Final = ("~/.ssh/known_hosts2", "/etc/ssh/ssh_known_hosts", "/etc/ssh/ssh_known_hosts2")
"""Where OpenSSH also looks by default."""


@dataclass(frozen=True)
class Host:
    """One inventory entry, with its keys loaded. If `folder` is None, the user's default applies."""

    name: str
    address: str
    port: int
    user: str
    become: str
    host_keys: tuple[paramiko.PKey, ...]
    client_key: paramiko.PKey | None
    """The login key, or None to use an SSH agent."""
    key_path: str | None
    peer_address: str
    peer_port: int
    client_port: int
    """The port on which the server listens for clients."""
    client_host: str
    client_host_port: int
    """The port at which the harness reaches `client_port`."""
    folder: str | None
    jump: Host | None = None
    ssh_config: tuple[str, str] | None = None
    """The SSH configuration that describes the host, and its alias there."""
    identities: tuple[paramiko.PKey, ...] = ()
    """That configuration's login keys. Unless `identities_only` is set, the agent's other keys follow them."""
    identities_only: bool = False
    certificates: tuple[PublicBlob, ...] = ()
    """A login key that has one of these presents it first."""
    agent_socket: str | None = None
    """The path of the agent's socket, "" for no agent, or None for that of the environment."""
    policy: LoginPolicy = field(default_factory=LoginPolicy)

    @property
    def description(self) -> str:
        return f"{self.name} at {self.address} port {self.port}" + (
            f" through {self.jump.address}" if self.jump else ""
        )

    @property
    def as_root(self) -> bool:
        return self.user == ROOT or self.become == SUDO


@dataclass(frozen=True)
class Inventory:
    path: str
    hosts: tuple[Host, ...]

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(host.name for host in self.hosts)

    @property
    def as_root(self) -> bool:
        return all(host.as_root for host in self.hosts)

    @property
    def missing_root_reason(self) -> str:
        """Names a host without root access, or is empty if there is none."""
        names = [host.name for host in self.hosts if not host.as_root]
        return f"{names[0]} is given neither the user root nor become = 'sudo'" if names else ""

    def first(self, count: int) -> Inventory:
        return Inventory(self.path, self.hosts[:count])


class _Defaults(msgspec.Struct, kw_only=True, frozen=True, rename="kebab"):
    """Settings that may appear at the top level or in a host's table."""

    port: int = SSH_PORT
    user: str = ROOT
    key: str | None = None
    known_hosts: str | None = None
    ssh_config: str | None = None
    become: str = NONE
    folder: str | None = None
    client_port: int = CLIENT_PORT
    peer_port: int = PEER_PORT


class _Entry(_Defaults, kw_only=True, frozen=True, rename="kebab"):
    name: str
    address: str
    host_key: str | None = None
    peer_address: str | None = None
    client_address: str | None = None


_SHARED_KEYS: Final = tuple(each.encode_name for each in msgspec.structs.fields(_Defaults))
_HOST_KEYS: Final = tuple(each.encode_name for each in msgspec.structs.fields(_Entry))


def read_inventory(path: str, defaults: Mapping[str, int] | None = None) -> Inventory:
    """Reads and validates an inventory file. `defaults` replace those of its settings. Raises BadInput."""
    file = read_toml("The inventory", path)
    shared = dict(defaults or {}) | {name: value for name, value in file.content.items() if name != "host"}
    try:
        check_names(shared, [*_SHARED_KEYS, "host"], str(file))
    except BadInput as error:
        raise BadInput(with_final_period(str(error))) from error
    tables = file.tables("host")
    if not tables:
        raise BadInput(f"{file} lists no hosts: add a [[host]] table with 'name' and 'address' for each host.")
    locations = file.table_locations("host")
    hosts = [_host(file, location, shared, table) for location, table in zip(locations, tables, strict=True)]
    _check_distinct(file, locations, hosts)
    return Inventory(path, tuple(hosts))


def _host(file: TomlFile, location: str, shared: Mapping[str, Any], table: Mapping[str, Any]) -> Host:
    try:
        check_names(table, _HOST_KEYS, "a host")
        if "host-key" in table and "known-hosts" in table:
            raise BadInput("it takes either 'host-key' or 'known-hosts'")
        if "ssh-config" in (settings := {**shared, **table}):
            return _configured_host({"address": table.get("name"), **settings}, Path(file.path).parent)
        entry = msgspec.convert(settings, _Entry)
        _check_entry(entry)
        return _resolved(entry, Path(file.path).parent)
    except msgspec.ValidationError as error:
        raise file.error(location, describe_validation_error(error)) from error
    except BadInput as error:
        raise file.error(location, str(error)) from error


def _check_entry(entry: _Entry) -> None:
    """Validates an entry. Raises BadInput with a clause, to which the caller adds the location."""
    if not _NAME.fullmatch(entry.name):
        raise BadInput(f"'name' may contain only letters, digits, '.', '_' and '-', not {entry.name!r}")
    for name, address in (("address", entry.address), ("peer-address", entry.peer_address)):
        if address is not None and not _ADDRESS.fullmatch(address):
            raise BadInput(f"{name!r} takes a host's name or its IP address, not {address!r}")
    for name in ("port", "client-port", "peer-port"):
        port = getattr(entry, name.replace("-", "_"))
        if not 1 <= port <= 65535:
            raise BadInput(f"{name!r} takes 1 to 65535, not {port}")
    if entry.client_port == entry.peer_port:
        raise BadInput(f"'client-port' and 'peer-port' are both {entry.peer_port}, but must differ")
    if entry.become not in (NONE, SUDO):
        raise BadInput(f"'become' takes {SUDO!r} or {NONE!r}, not {entry.become!r}")
    if not entry.user.strip() or entry.user.startswith("-"):
        raise BadInput(f"'user' takes a user's name, not {entry.user!r}")
    if entry.folder is not None and not FOLDER.fullmatch(entry.folder):
        raise BadInput(f"'folder' takes an absolute path of letters, digits, '.', '_' and '-', not {entry.folder!r}")


def _resolved(entry: _Entry, folder: Path, key_alias: str | None = None, files: Sequence[str] = ()) -> Host:
    client_host, client_port = _client_address(entry)
    address = entry.address.strip("[]")
    key_path = None if entry.key is None else resolve_path(folder, entry.key)
    return Host(
        name=entry.name,
        address=address,
        port=entry.port,
        user=entry.user,
        become=NONE if entry.user == ROOT else entry.become,
        host_keys=_host_keys(entry, key_alias, folder, files),
        client_key=None if key_path is None else private_key(key_path),
        key_path=None if key_path is None else str(key_path),
        peer_address=(entry.peer_address or entry.address).strip("[]"),
        peer_port=entry.peer_port,
        client_port=entry.client_port,
        client_host=client_host,
        client_host_port=client_port,
        folder=entry.folder,
    )


def _host_keys(entry: _Entry, key_alias: str | None, folder: Path, files: Sequence[str]) -> tuple[paramiko.PKey, ...]:
    if entry.host_key is not None:
        return pinned_host_key(entry.host_key)
    address, port = (key_alias, SSH_PORT) if key_alias else (entry.address.strip("[]"), entry.port)  # as ssh saves it
    return known_host_keys(address, port, entry.known_hosts, folder, files or (KNOWN_HOSTS, *OTHER_KNOWN_HOSTS))


def _client_address(entry: _Entry) -> tuple[str, int]:
    """Parses `client-address`, a host with an optional port, such as 10.0.0.1, 127.0.0.1:49153 or [fd00::1]:8000."""
    if entry.client_address is None:
        return entry.address.strip("[]"), entry.client_port
    host, colon, port = entry.client_address.rpartition(":")
    if not colon or entry.client_address.endswith("]") or (":" in host.strip("[]") and not host.startswith("[")):
        host, port = entry.client_address, str(entry.client_port)
    if not _ADDRESS.fullmatch(host) or not port.isdecimal() or not 1 <= int(port) <= 65535:
        raise BadInput(
            f"'client-address' takes a host, or a host and a port as HOST:PORT, not {entry.client_address!r}"
        )
    return host.strip("[]"), int(port)


def _check_distinct(file: TomlFile, locations: Sequence[str], hosts: Sequence[Host]) -> None:
    """Rejects duplicate names and addresses, since firewall rules identify nodes by address."""
    kinds: list[tuple[str, Callable[[Host], Any]]] = [
        ("name", lambda host: host.name),
        ("address for other nodes", lambda host: host.peer_address),
        ("client address", lambda host: f"{host.client_host}:{host.client_host_port}"),
    ]
    for what, value_of in kinds:
        seen: dict[Any, str] = {}
        for location, host in zip(locations, hosts, strict=True):
            if value_of(host) in seen:
                hint = "" if what == "name" else ": give each host one of its own"
                raise file.error(location, f"it has the same {what} as {seen[value_of(host)]}, {value_of(host)}{hint}")
            seen[value_of(host)] = location


# Completes entries from an SSH configuration. What the inventory says takes precedence.


def _configured_host(settings: Mapping[str, Any], folder: Path, depth: int = 0, via: str = "") -> Host:
    """Resolves an entry whose address is an alias. `via` replaces its ProxyJump. Raises BadInput."""
    given = msgspec.convert(settings, _Entry)
    path = resolve_path(folder, given.ssh_config or "")
    try:
        overrides = {"user": settings.get("user"), "port": settings.get("port"), "proxyjump": via}
        options = host_options(path, given.address, overrides)
        address, user, port = options.get("HostName"), options.get("User"), int(options.get("Port"))
        entry = msgspec.structs.replace(given, address=address, user=user, port=port)
        earlier, _, last = options.get("ProxyJump", NONE).rpartition(",")
        if not (hop := HOP.fullmatch(last)):
            raise ValueError(f"{last!r} is no jump host")
    except (OSError, ValueError) as error:
        raise BadInput(f"'ssh-config' {path} cannot be read: {getattr(error, 'strerror', error)}") from error
    if unsupported := options.unsupported():
        raise BadInput(f"{path} gives {given.address} {unsupported}")
    if depth > MAX_NESTING:
        raise BadInput(f"the ProxyJump settings of {path} form a loop")
    _check_entry(entry)
    host = replace(_with_options(entry, options, folder), ssh_config=(str(path), given.address))
    if last == NONE:
        return host
    jump_settings = {"name": "jump-host", "address": hop["alias"].strip("[]"), "user": hop["user"]}
    jump_settings |= {"port": int(hop["port"] or 0), "ssh-config": given.ssh_config, "known-hosts": given.known_hosts}
    jump = _configured_host({name: value for name, value in jump_settings.items() if value}, folder, depth + 1, earlier)
    identities = tuple(filter(None, (*jump.identities, host.client_key, *host.identities)))
    return replace(host, jump=replace(jump, identities=identities))


def _with_options(entry: _Entry, options: HostOptions, folder: Path) -> Host:
    host = _resolved(entry, folder, options.get("HostKeyAlias"), options.known_hosts_files())
    return replace(
        host,
        host_keys=_trusted_keys(host, options, folder),
        identities=tuple(_usable_keys(options.all("IdentityFile"), folder)),
        identities_only=options.get("IdentitiesOnly") == "yes",
        certificates=tuple(_certificates(options.all("CertificateFile"), folder)),
        agent_socket=options.agent_socket(),
        policy=options.policy(),
    )


def _trusted_keys(host: Host, options: HostOptions, folder: Path) -> tuple[paramiko.PKey, ...]:
    """Returns those of the host's keys that the configuration accepts. Raises BadInput if there is none."""
    keys = [*filter(options.policy().allows_host_key, host.host_keys)]
    if not keys:
        raise BadInput(f"every known key of {host.address} is ruled out by HostKeyAlgorithms or RequiredRSASize")
    revoked = options.get("RevokedHostKeys", NONE)
    if revoked != NONE:
        keys = without_revoked(keys, resolve_path(folder, revoked))
    if not keys:
        raise BadInput(f"the host key of {host.address} is revoked: RevokedHostKeys {revoked} lists it")
    return tuple(keys)


def _certificates(paths: Sequence[str], folder: Path) -> Iterator[PublicBlob]:
    for path in (resolve_path(folder, each) for each in paths):
        try:
            certificate = PublicBlob.from_string(_read_text(path))
        except FileNotFoundError:
            continue  # ssh skips it too
        except (OSError, ValueError) as error:
            raise BadInput(f"the CertificateFile {path} cannot be read as a certificate") from error
        if "-cert-" not in certificate.key_type:
            raise BadInput(f"the CertificateFile {path} has a plain key, and no certificate")
        yield certificate


def _usable_keys(paths: Sequence[str], folder: Path) -> Iterator[paramiko.PKey]:
    for path in paths:
        with suppress(BadInput):  # ssh skips it too
            yield private_key(resolve_path(folder, path))


# Loads the host keys and login keys of an inventory. Errors are clauses, to which the caller adds the location.


def resolve_path(folder: Path, path: str) -> Path:
    """Resolves a path relative to the inventory's directory."""
    return folder / Path(path).expanduser()


def pinned_host_key(line: str) -> tuple[paramiko.PKey, ...]:
    """Parses a `host-key` value. Raises BadInput."""
    try:
        return (parse_key(line),)
    except ValueError as error:
        raise BadInput(f"'host-key' takes a line like 'ssh-ed25519 AAAA...', not {line!r}") from error


def known_host_keys(
    address: str, port: int, known_hosts: str | None, folder: Path, defaults: Sequence[str]
) -> tuple[paramiko.PKey, ...]:
    """Looks up a host in the known_hosts files. Raises BadInput if it has no key there."""
    path = resolve_path(folder, known_hosts or defaults[0])
    if known_hosts is None:
        text = "\n".join(_read_or_empty(resolve_path(folder, default)) for default in defaults)
    else:
        try:
            text = _read_text(path)
        except OSError as error:
            raise BadInput(f"'known-hosts' {path} cannot be read: {error.strerror}") from error
    keys = known_keys(text, address, port)
    if not keys:
        raise BadInput(
            f"there is no host key of {address} port {port} in {path}: log in once with ssh to verify and save "
            "the key, or set 'host-key'"
        )
    return tuple(keys)


def _read_or_empty(path: Path) -> str:
    try:
        return _read_text(path)
    except TooLarge as error:  # it may revoke a key
        raise BadInput(f"{path} cannot be read: {error.strerror}") from error
    except OSError:
        return ""


def _read_text(path: Path) -> str:
    return read_limited(path, MAX_FILE_BYTES).decode(errors="replace")


@cache
def private_key(path: Path) -> paramiko.PKey:
    """Loads a login key. For a public or encrypted key, return the public half for an agent. Raises BadInput."""
    try:
        _read_text(path)  # paramiko reads without a limit
        return paramiko.PKey.from_path(path)
    except OSError as error:
        raise BadInput(f"'key' {path} cannot be read: {error.strerror}") from error
    except (TypeError, paramiko.PasswordRequiredException) as error:
        if (key := _public_key(Path(f"{path}.pub"))) is not None:
            return key
        raise BadInput(f"'key' {path} has a passphrase: add it to an SSH agent, and leave out 'key'") from error
    except Exception as error:  # paramiko and the libraries below it raise all kinds of exceptions
        if (key := _public_key(path)) is not None:
            return key
        raise BadInput(f"'key' {path} is not a supported private key") from error


def _public_key(path: Path) -> paramiko.PKey | None:
    try:
        return parse_key(_read_text(path))
    except (OSError, ValueError):
        return None
