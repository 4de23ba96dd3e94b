"""Finds out what an SSH configuration says about a host. A misreading would send the faults to another machine."""

from __future__ import annotations

import os
import pwd
import re
import shutil
import socket
import subprocess
from collections import defaultdict
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

_PLAIN_LINE: Final = re.compile(
    r"(?i)(Host|UserKnownHostsFile)(\s+[\w.*?~/-]+)+"
    r"|(HostName|User|Port|IdentityFile|IdentitiesOnly|HostKeyAlias|ProxyJump)\s+[\w.,:@~/-]+"
)


def host_options(path: Path, alias: str, overrides: Mapping[str, object]) -> dict[str, list[str]]:
    """Returns the values of each option, by its name in lower case. Raises OSError or ValueError."""
    account = pwd.getpwuid(os.getuid())
    lines = [f"{name} {value}" for name, value in overrides.items() if value]
    if shutil.which("ssh"):
        is_default = path == Path(account.pw_dir, ".ssh/config") and path.exists()  # -F would skip /etc/ssh/ssh_config
        command = ["ssh", "-TG", *([] if is_default else [f"-F{path}"]), *(f"-o{line}" for line in lines), "--", alias]
        result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace")
        if result.returncode:
            raise ValueError(result.stderr.strip().partition("\n")[0].rstrip("."))
        lines = result.stdout.splitlines()
    else:
        lines += [*_plain_lines(path, alias), f"hostname {alias}", f"user {account.pw_name}", "port 22"]
    options = defaultdict(list)
    for name, _, value in (line.partition(" ") for line in lines):
        options[name.lower()].append(value)
    tokens = {"%h": options["hostname"][0], "%r": options["user"][0], "%p": options["port"][0], "%n": alias, "%%": "%"}
    tokens |= {"%d": account.pw_dir, "%u": account.pw_name, "%i": str(account.pw_uid), "%l": socket.gethostname()}
    tokens |= {"%k": next(iter(options.get("hostkeyalias", ())), alias), "%L": socket.gethostname().partition(".")[0]}
    for name in ("identityfile", "proxyjump"):  # ssh expands these only when it connects
        options[name] = [re.sub("%.", lambda at: tokens.get(at[0], at[0]), each) for each in options[name]]
    return options


def _plain_lines(path: Path, alias: str) -> Iterator[str]:
    """Yields the lines that apply to a host. Raises ValueError at any that ssh might read in another way."""
    applies = True
    for number, line in enumerate(map(str.strip, path.read_text("utf-8", "replace").split("\n")), 1):
        if not line or line.startswith("#"):
            continue
        if not _PLAIN_LINE.fullmatch(line):
            raise ValueError(f"its line {number} needs the program ssh: install the OpenSSH client")
        keyword, *values = line.split()
        if keyword.lower() == "host":
            applies = any(fnmatchcase(alias, pattern) for pattern in values)
        elif applies:
            yield " ".join([keyword, *values])
