"""Checks a host's prerequisites with a single command, before anything is changed."""

from __future__ import annotations

import asyncio
import re
import shlex
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

from raftstorm.harness.backends.control.ssh import SshControl
from raftstorm.harness.backends.prerequisites import check_script, describe_missing
from raftstorm.harness.backends.ssh.connections import HostConnections
from raftstorm.harness.backends.ssh.inventory import FOLDER, Host
from raftstorm.harness.backends.uncancellable_tasks import gather_all
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.shell.server import error_summary

PYTHON: Final = (3, 11)
TOOLS: Final = ("tar", "setsid", "tail", "env")
PACKET_FILTER: Final = ("iptables", "iptables-restore")
_LIST_RAW: Final = "iptables -w 5 -t raw -S"
QUEUES_TEST: Final = {"iptables' table raw (for packets faults)": _LIST_RAW}
"""Checked before the host is claimed, since a claim with queues makes the cleanup look at that table."""
_FAULT_NEEDS: Final = (
    ("iptables", "command -v iptables", ("network", "packets", "resets")),
    ("the permission to use iptables (CAP_NET_ADMIN)", "iptables -w 5 -S", ("network", "packets", "resets")),
    ("iptables' table raw", _LIST_RAW, ("packets",)),
    ("iproute2", "command -v ss", ("resets",)),
    ("/dev/fuse", "[ -c /dev/fuse ] && : < /dev/fuse", ("power", "disks")),
    ("the permission to mount (CAP_SYS_ADMIN)", "unshare --mount true", ("power", "disks")),
)
"""What a host may lack, a test for it, and the capabilities that need it."""
ROOT_BASE: Final = "/var/lib/raftstorm"
_USER_BASE: Final = ".raftstorm"
_FACTS: Final = Path(__file__).with_name("host_facts.sh").read_text("utf-8")
TIMEOUT_S: Final = 20.0
DEFAULT_EPHEMERAL_PORTS: Final = (32768, 60999)


@dataclass(frozen=True)
class HostFacts:
    """A host's properties. `missing` describes the missing prerequisites."""

    machine: str
    kernel: str
    uid: int
    home: str
    python: tuple[int, ...]
    ports: tuple[int, int]
    """The host's ephemeral port range."""
    missing: str


async def query_host(
    control: SshControl, host: Host, prerequisites: Mapping[str, str] | None = None, *, packet_filter: bool = False
) -> HostFacts:
    """Queries a host and runs the test command of each prerequisite. Raises CannotRun or ControlError."""
    wanted = _all_prerequisites(prerequisites or {}, packet_filter)
    result = await control.run(f"{_FACTS}{check_script(wanted)}\nexit 0", timeout_s=TIMEOUT_S)
    if result.exit_code != 0:
        raise CannotRun(f"{_describe(host)} does not run commands as {_effective_user(host)}: {error_summary(result)}")
    return _parse_facts(result.stdout, describe_missing(wanted, result.stdout))


@cache
def missing_capabilities(hosts: tuple[Host, ...]) -> dict[str, str]:
    """Asks hosts with root access which capabilities they rule out, and why. Raises CannotRun."""
    tests = check_script({thing: test for thing, test, _ in _FAULT_NEEDS})

    async def ask() -> list[str]:
        connections = HostConnections(hosts)
        try:
            results = await gather_all([each.run(tests, timeout_s=TIMEOUT_S) for each in connections.controls.values()])
        finally:
            await connections.close()
        if any(result.exit_code for result in results):
            raise CannotRun("A host does not run commands.")
        return [result.stdout for result in results]

    with ThreadPoolExecutor(1) as thread:  # the caller's thread may have an event loop
        outputs = thread.submit(asyncio.run, ask()).result()
    reasons: dict[str, str] = {}
    for host, output in zip(hosts, outputs, strict=True):
        for thing, test, capabilities in _FAULT_NEEDS:
            if describe_missing({thing: test}, output):
                reasons = dict.fromkeys(capabilities, f"{host.name} lacks {thing}") | reasons
    return reasons


def package_tests(packages: Sequence[str]) -> dict[str, str]:
    """Returns a prerequisite for each Debian package. A program of that name will do. Hosts without dpkg pass."""
    installed = "dpkg-query -Wf '${db:Status-Status} ${Package} ${Provides}\\n' | grep ^installed | tr ', ' '\\n'"
    names = [shlex.quote(re.split("[=/:]", package)[0]) for package in packages]
    return {
        f"the package {name}": f"! command -v dpkg-query || command -v {name} || {installed} | grep -Fx {name}"
        for name in names
    }


def check(facts: HostFacts, host: Host) -> None:
    """Raises CannotRun, listing every unmet prerequisite."""
    problems = _problems(facts, host)
    if problems:
        raise CannotRun(f"{_describe(host)} cannot run a node: {'; '.join(problems)}.")


def base_directory(facts: HostFacts, host: Host) -> str:
    """Returns the parent of the run directories on a host. Raises CannotRun."""
    base = host.folder or (ROOT_BASE if facts.uid == 0 else f"{facts.home}/{_USER_BASE}")
    if not FOLDER.fullmatch(base):
        raise CannotRun(
            f"{_describe(host)} has the home directory {facts.home!r}, which is not valid in LD_PRELOAD: set "
            "another 'folder' in the inventory."
        )
    return base


def _all_prerequisites(prerequisites: Mapping[str, str], packet_filter: bool) -> dict[str, str]:
    tools = [*TOOLS, *(PACKET_FILTER if packet_filter else ())]
    return {tool: f"command -v {tool}" for tool in tools} | dict(prerequisites)


def _describe(host: Host) -> str:
    return f"Host {host.name} ({host.address})"


def _effective_user(host: Host) -> str:
    return f"root by sudo of {host.user}" if host.as_root and host.user != "root" else host.user


def _parse_facts(output: str, missing: str) -> HostFacts:
    values = dict(line.split("=", 1) for line in output.splitlines() if "=" in line)
    return HostFacts(
        machine=values.get("machine", "?"),
        kernel=values.get("kernel", "?"),
        uid=int(values.get("uid") or -1),
        home=values.get("home", ""),
        python=tuple(int(part) for part in values.get("python", "0").split(".")),
        ports=_parse_port_range(values.get("ports", "")),
        missing=missing,
    )


def _parse_port_range(output: str) -> tuple[int, int]:
    words = output.split()
    return (int(words[0]), int(words[1])) if len(words) == 2 else DEFAULT_EPHEMERAL_PORTS


def _problems(facts: HostFacts, host: Host) -> list[str]:
    problems = []
    if facts.kernel != "Linux":
        problems.append(f"it runs {facts.kernel}, and faults need Linux")
    if host.as_root and facts.uid != 0:
        problems.append(f"{_effective_user(host)} is not root there (uid {facts.uid})")
    if facts.python < PYTHON:
        found = ".".join(map(str, facts.python)) if facts.python != (0,) else "none"
        problems.append(f"it needs python3 {'.'.join(map(str, PYTHON))} or newer, and has {found}")
    return [*problems, facts.missing] if facts.missing else problems
