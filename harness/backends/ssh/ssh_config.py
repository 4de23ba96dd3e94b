"""Finds out what an SSH configuration says about a host. A misreading would send the faults to another machine."""

from __future__ import annotations

import os
import pwd
import re
import socket
import subprocess
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path


def host_options(path: Path, alias: str, overrides: Mapping[str, object]) -> dict[str, list[str]]:
    """Returns the values of each option, by its name in lower case. Raises OSError or ValueError."""
    account = pwd.getpwuid(os.getuid())
    is_default = path == Path(account.pw_dir, ".ssh/config") and path.exists()  # -F would skip /etc/ssh/ssh_config
    settings = [f"-o{name} {value}" for name, value in overrides.items() if value]
    command = ["ssh", "-TG", *([] if is_default else [f"-F{path}"]), *settings, "--", alias]
    try:
        result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace")
    except FileNotFoundError:
        raise ValueError("that needs the program ssh: install the OpenSSH client") from None
    if result.returncode:
        raise ValueError(result.stderr.strip().partition("\n")[0].rstrip("."))
    options = defaultdict(list)
    for line in result.stdout.splitlines():
        name, _, value = line.partition(" ")
        options[name.lower()].append(value)
    tokens = {"%h": options["hostname"][0], "%r": options["user"][0], "%p": options["port"][0], "%n": alias, "%%": "%"}
    tokens |= {"%d": account.pw_dir, "%u": account.pw_name, "%i": str(account.pw_uid), "%l": socket.gethostname()}
    tokens |= {"%k": next(iter(options.get("hostkeyalias", ())), alias), "%L": socket.gethostname().partition(".")[0]}
    for name in ("identityfile", "proxyjump"):  # ssh expands these only when it connects
        options[name] = [re.sub("%.", lambda at: tokens.get(at[0], at[0]), each) for each in options[name]]
    return options
