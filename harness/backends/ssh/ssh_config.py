"""Finds out what an SSH configuration says about a host. A misreading would send the faults to another machine.

The ssh program evaluates the configuration, but paramiko makes the connection. So each setting that decides whom we
trust, who we are or how we get there is either applied by us or refused by name. Those that would only trust more
hosts, or offer further ways to log in, are safe to leave out.
"""

from __future__ import annotations

import os
import pwd
import re
import socket
import subprocess
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from raftstorm.harness.backends.control.login_policy import LoginPolicy, supported_algorithms

NONE: Final = "none"
AGENT_VARIABLE: Final = "SSH_AUTH_SOCK"
HOP: Final = re.compile(r"(ssh://)?((?P<user>.+)@)?(?P<alias>\[.+\]|[^:]+)(:(?P<port>\d+))?")
_UNEXPANDED: Final = ("IdentityFile", "CertificateFile", "RevokedHostKeys", "ProxyJump")
"""ssh expands the tokens in these only when it connects."""
_ALGORITHMS: Final = {
    "Ciphers": "ciphers",
    "MACs": "macs",
    "KexAlgorithms": "kex",
    "HostKeyAlgorithms": "keys",
    "PubkeyAcceptedAlgorithms": "pubkeys",
    "PubkeyAcceptedKeyTypes": "pubkeys",  # its name before OpenSSH 8.5
}
_FAMILIES: Final = {"any": socket.AF_UNSPEC, "inet": socket.AF_INET, "inet6": socket.AF_INET6}


class _Unsupported(NamedTuple):
    name: str
    advice: str
    is_refused: Callable[[str], bool] = lambda value: value != NONE


_KEYS_ONLY: Final = "raftstorm logs in only with a public key"
_UNSUPPORTED: Final = (
    _Unsupported("ProxyCommand", "use ProxyJump"),
    _Unsupported("BindInterface", "use BindAddress"),
    _Unsupported("RemoteCommand", "give raftstorm an alias without it"),
    _Unsupported("KnownHostsCommand", "save the host's key in a known_hosts file"),
    _Unsupported("PKCS11Provider", "add the key to an agent, with ssh-add -s"),
    _Unsupported("PubkeyAuthentication", _KEYS_ONLY, lambda value: value not in ("true", "yes", "unbound")),
    _Unsupported("PreferredAuthentications", _KEYS_ONLY, lambda value: "publickey" not in value.split(",")),
)


@dataclass(frozen=True)
class HostOptions:
    """The settings of one host, with their tokens expanded."""

    values: Mapping[str, list[str]]
    """By the setting's name in lower case."""

    def all(self, name: str) -> list[str]:
        return self.values.get(name.lower(), [])

    def get(self, name: str, default: str = "") -> str:
        return next(iter(self.all(name)), default)

    def unsupported(self) -> str | None:
        """Names the first setting that cannot be honoured, with what to do instead."""
        for name, advice, is_refused in _UNSUPPORTED:
            if any(map(is_refused, self.all(name))):
                return f"a {name} setting that is not supported: {advice}"
        disabled = self.policy().disabled_algorithms()
        for name, kind in _ALGORITHMS.items():
            supported = supported_algorithms(kind)
            if self.get(name) and len(disabled[kind]) == len(supported):
                return f"only {name} that are not supported: add one of {', '.join(supported[:3])}"
        return None

    def policy(self) -> LoginPolicy:
        return LoginPolicy(
            algorithms={kind: self.get(name).split(",") for name, kind in _ALGORITHMS.items() if self.get(name)},
            min_rsa_bits=int(self.get("RequiredRSASize", "0")),
            family=_FAMILIES[self.get("AddressFamily", "any")],
            source_address=self.get("BindAddress") or None,
        )

    def agent_socket(self) -> str | None:
        """Returns the path of the agent's socket, "" for no agent, or None for that of the environment."""
        agent = self.get("IdentityAgent", AGENT_VARIABLE)
        if agent.startswith("$"):
            return os.environ.get(agent[1:], "")
        return {AGENT_VARIABLE: None, NONE: ""}.get(agent, agent)

    def known_hosts_files(self) -> list[str]:
        """ssh prints the files without their quotes, so a space may separate two of them or be part of one."""
        listed = f"{self.get('UserKnownHostsFile')} {self.get('GlobalKnownHostsFile')}".strip()
        paths = re.split(r" +(?=[/~])", listed)
        return [each for path in paths for each in ([path] if os.path.isfile(path) else path.split())]


def host_options(path: Path, alias: str, overrides: Mapping[str, object]) -> HostOptions:
    """Raises OSError or ValueError."""
    values = _evaluate(path, alias, {**overrides, "ControlPath": "%C"})  # that hash depends on the version of ssh
    tokens = _tokens(HostOptions(values), alias)
    for name in _UNEXPANDED:
        values[name.lower()] = [_expand(name, value, tokens) for value in values[name.lower()]]
    return HostOptions(dict(values))


def _evaluate(path: Path, alias: str, overrides: Mapping[str, object]) -> dict[str, list[str]]:
    home = pwd.getpwuid(os.getuid()).pw_dir
    is_default = path == Path(home, ".ssh/config") and path.exists()  # -F would skip /etc/ssh/ssh_config
    if path.exists() and not path.is_file() and not path.samefile(os.devnull):
        raise ValueError("it is not a regular file")  # ssh reads it again for each host, and without a limit
    settings = [f"-o{name} {value}" for name, value in overrides.items() if value]
    command = ["ssh", "-TG", *([] if is_default else [f"-F{path}"]), *settings, "--", alias]
    try:
        result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace")
    except FileNotFoundError:
        raise ValueError("that needs the program ssh: install the OpenSSH client") from None
    if result.returncode:
        raise ValueError(result.stderr.strip().partition("\n")[0].rstrip("."))
    values = defaultdict(list)
    for line in result.stdout.splitlines():
        name, _, value = line.partition(" ")
        values[name.lower()].append(value)
    return values


def _tokens(options: HostOptions, alias: str) -> dict[str, str]:
    account = pwd.getpwuid(os.getuid())
    last_hop = HOP.fullmatch(options.get("ProxyJump").rpartition(",")[2])
    return {
        "%%": "%",
        "%C": options.get("ControlPath"),
        "%d": account.pw_dir,
        "%h": options.get("HostName"),
        "%i": str(account.pw_uid),
        "%j": last_hop["alias"].strip("[]") if last_hop else "",
        "%k": options.get("HostKeyAlias", alias),
        "%L": socket.gethostname().partition(".")[0],
        "%l": socket.gethostname(),
        "%n": alias,
        "%p": options.get("Port"),
        "%r": options.get("User"),
        "%u": account.pw_name,
    }


def _expand(name: str, value: str, tokens: Mapping[str, str]) -> str:
    """Replaces the tokens and the environment variables. Like ssh, it rejects one that has no value."""

    def replacement(match: re.Match[str]) -> str:
        text = os.environ.get(match["variable"]) if match["variable"] else tokens.get(match[0])
        if text is None:
            raise ValueError(f"{match[0]} in {name} has no value")
        return text

    return re.sub(r"%.|\$\{(?P<variable>[^}]+)\}", replacement, value)
