"""Locks a host for one run at a time.

A claim is a file that records its owner and the run's resources, so that another run can clean up if the owner has
died. It is created first and removed last.
"""

from __future__ import annotations

import getpass
import platform
import re
import shlex
from datetime import UTC, datetime
from hashlib import sha256
from typing import Any, Final

import msgspec

from raftstorm.harness.backends import owner_process
from raftstorm.harness.backends.control.ssh import SshControl
from raftstorm.harness.backends.ssh import remote_helper
from raftstorm.harness.errors import ControlError
from raftstorm.harness.on_nodes import disk_client, server_processes, service
from raftstorm.harness.on_nodes.archive import script
from raftstorm.harness.shell.firewall import PREFIX
from raftstorm.harness.shell.server import error_summary

RUN_VARIABLE: Final = server_processes.RUN_VARIABLE
"""The environment variable that tags every process of a run with its directory."""
_SOURCE: Final = script(remote_helper, server_processes, disk_client, service).encode()
_TIMEOUT_S: Final = 300.0
"""A cleanup may have to stop a service, and to copy its data."""
_SUFFIX_LENGTH: Final = 6


class Claim(msgspec.Struct, frozen=True, kw_only=True):
    run: str
    owner: str
    """The harness process. Only its own machine can tell whether it is alive."""
    by: str
    """The owner as user@machine, for messages."""
    since: str
    folder: str
    chains: str
    """The prefix of the run's chains, the same on all hosts."""
    packets: bool = False
    """True if the run may inject packet faults, which add chains to the raw table."""
    firewall: bool = True
    """False if the run adds no chains, so that the cleanup works where iptables does not."""
    keep: bool = False

    def text(self) -> str:
        return msgspec.json.encode(self).decode()

    @property
    def description(self) -> str:
        return f"the run {self.run} of {self.by}, since {self.since}"

    @property
    def abandoned(self) -> bool:
        return not owner_process.alive(self.owner)

    @property
    def is_kept_by_other(self) -> bool:
        return self.keep and self.by != _user_at_machine()


def new_claim(run: str, base: str, *, packets: bool = False, firewall: bool = True, keep: bool) -> Claim:
    """Creates a claim owned by this process."""
    owner_id = owner_process.owner()
    suffix = sha256(f"{run}\0{owner_id}".encode()).hexdigest()[:_SUFFIX_LENGTH]
    return Claim(
        run=run,
        owner=owner_id,
        by=_user_at_machine(),
        since=f"{datetime.now(UTC):%Y-%m-%d %H:%M:%SZ}",
        folder=f"{base}/{re.sub(r'[^a-zA-Z0-9_.-]', '-', run)}-{suffix}",
        chains=f"{PREFIX}{suffix}-",
        packets=packets,
        firewall=firewall,
        keep=keep,
    )


def _user_at_machine() -> str:
    try:
        user = getpass.getuser()
    except (KeyError, OSError):  # an id without a name
        user = "unknown"
    return f"{user}@{platform.node()}"


def read_claim(text: str) -> Claim | None:
    """Parses a claim, or returns None if it is malformed."""
    try:
        return msgspec.json.decode(text, type=Claim)
    except msgspec.MsgspecError:
        return None


async def acquire(control: SshControl, base: str, claim: Claim) -> str | None:
    """Tries to claim the host. Returns None on success, otherwise the existing claim. Raises ControlError."""
    existing = await run_helper(control, "claim", base, claim.text())
    return None if existing is None else str(existing)


async def current_claim(control: SshControl, base: str) -> str | None:
    """Returns the text of the host's claim, or None. Raises ControlError."""
    existing = await run_helper(control, "held", base)
    return None if existing is None else str(existing)


async def release(control: SshControl, base: str, text: str, *, by_owner: bool = False) -> dict[str, list[str]]:
    """Removes a claim's processes, chains and directories, and returns their names. Raises ControlError."""
    removed = await run_helper(control, "release", base, text, "owner" if by_owner else "other")
    return msgspec.convert(removed, dict[str, list[str]])


async def run_helper(control: SshControl, *arguments: str) -> Any:
    """Runs a command of the remote helper script and returns its JSON result. Raises ControlError."""
    command = shlex.join(["python3", "-S", "-E", "-", *arguments])
    result = await control.run(command, input=_SOURCE, timeout_s=_TIMEOUT_S)
    if result.exit_code != 0:
        raise ControlError(f"Could not {_ACTIONS[arguments[0]]} on {control.name}: {error_summary(result)}")
    return msgspec.json.decode(result.stdout)


_ACTIONS: Final = {
    "claim": "claim the host",
    "held": "read the host's claim",
    "make": "create the run directory",
    "ports": "check the ports",
    "release": "remove the run's resources",
}
