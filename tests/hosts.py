"""Containers that stand in for SSH hosts. They have sshd and a node's prerequisites, but nothing of raftstorm.

Three users share one key: root, `storm` (with sudo) and `plain` (without).
"""

from __future__ import annotations

import io
import re
import shlex
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Any
from uuid import uuid4

import docker
import docker.errors
import paramiko
from docker.types import Mount

from raftstorm.harness.backends.control.ssh_keys import generate, private_text, public_text
from raftstorm.harness.backends.docker import fuse_check
from raftstorm.harness.backends.docker.engine import OWNER_LABEL, RUN_LABEL, connect
from raftstorm.harness.backends.owner_process import owner

_DISKS = ("/var/lib/raftstorm", "/home")
_WITH_FUSE = {"cap_add": ["NET_ADMIN", "SYS_ADMIN"], "devices": ["/dev/fuse"], "security_opt": ["apparmor=unconfined"]}
_INSPECTIONS = {
    "mounts": "cat /proc/mounts",
    "clock": "date +%s.%N",
    "files": f"(find / -xdev -maxdepth 3; find /root /tmp /run /dev/shm {' '.join(_DISKS)}) | grep -v /sudo | sort -u",
    "rules": 'for table in filter nat mangle raw security; do iptables -t $table -S | sed "s/^/$table /"; done',
    "IPv6 rules": "ip6tables -S; ip6tables -t raw -S",
    "devices": "ip -o link",
    "sockets": "ss -Hlntux | awk '{ print $1, $5 }'",
    "processes": "ps -eo stat=,user=,args=",
}
"""The commands that print each part of a host's state."""
_TRANSIENT = re.compile(r"Z|\S+ +\S+ +(sshd|ps -eo stat|sh -c while)")
"""Processes to ignore: zombies, sshd sessions that are about to end, and the inspection commands themselves."""
_WAIT_FOR_EXITS = r"while ps -eo stat=,args= | grep -q '^[^Z ]* *\['; do sleep 0.05; done; "
"""Waits for exiting processes, which cannot be identified any more but may keep their sockets for a while."""

ATTEMPTS, RETRY_INTERVAL_S = 4, 0.5

ROOT, SUDOER, PLAIN = "root", "storm", "plain"

DOCKERFILE = """\
FROM {base}
RUN export DEBIAN_FRONTEND=noninteractive \\
 && apt-get -qq update \\
 && apt-get -qq -o Dpkg::Use-Pty=0 install --no-install-recommends sudo > /dev/null \\
 && rm -rf /var/lib/apt/lists/* /usr/local/bin/* /usr/local/lib/raftstorm /run/raftstorm \\
 && rm -rf /opt/raftstorm /var/lib/raftstorm /etc/raftstorm /var/log/raftstorm \\
 && useradd --create-home --password "*" --shell /bin/bash storm \\
 && useradd --create-home --password "*" --shell /bin/sh plain \\
 && echo 'storm ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/storm
CMD ["/bin/sh", "-c", "{boot}"]
"""

BOOT = """\
umask 077; printf '%s' "$HOST_KEY" > /etc/ssh/key; printf '%s\\n' "$CLIENT_KEY" > /etc/ssh/admitted; \
chmod 644 /etc/ssh/admitted; umask 022; mkdir -p /run/sshd /run/mount; \
printf '%s\\n' 'HostKey /etc/ssh/key' 'AuthorizedKeysFile /etc/ssh/admitted' 'StrictModes no' 'UsePAM no' \
'MaxSessions 100' 'MaxStartups 100' 'Subsystem sftp internal-sftp' > /etc/ssh/sshd_config; \
unset HOST_KEY CLIENT_KEY; /usr/sbin/sshd; exec sleep infinity"""

# Only this unit starts, because the usual ones would configure the kernel, which the container shares.
WITH_SYSTEMD = """\
RUN apt-get -qq update && apt-get -qq -o Dpkg::Use-Pty=0 install --no-install-recommends systemd > /dev/null \\
 && printf '[Unit]\\nDefaultDependencies=no\\n[Service]\\nExecStart=sleep infinity\\nStandardOutput=null\\n' \\
    > /etc/systemd/system/idle.service
ENV container=docker
"""
# The container has a cgroup namespace, so these are only its own groups, in cgroup v1 and v2.
_START_SYSTEMD = """\
mount -o remount,bind,rw /sys/fs/cgroup/systemd || mount -o remount,bind,rw /sys/fs/cgroup; mount --make-rshared /; \
exec /lib/systemd/systemd --unit=idle.service"""

_WAIT_FOR_BOOT = "until ps -eo args= | grep -qx 'sleep infinity' && ss -Hltn | grep -q ':22 '; do sleep 0.1; done"
"""Waits until the host has booted, so that its state can serve as a baseline."""


@dataclass
class Machine:
    """One host, controlled through the Docker engine rather than SSH."""

    name: str
    container: Any
    host_key: paramiko.PKey
    address: str
    ssh_port: int
    client_port: int

    def run(self, command: str) -> str:
        """Returns the command's output.

        It uses the Docker CLI, because docker-py loses output that arrives with the response header (its issues 425
        and 3332).
        """
        words = ["docker", "exec", str(self.container.id), "sh", "-c", command]
        done = subprocess.run(words, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def entry(self, **others: Any) -> str:
        """Returns the host's table for an inventory."""
        values = {
            "name": self.name,
            "address": "127.0.0.1",
            "port": self.ssh_port,
            "host-key": public_text(self.host_key),
            "peer-address": self.address,
            "client-address": f"127.0.0.1:{self.client_port}",
            **others,
        }
        lines = [f"{name} = {value!r}" for name, value in values.items() if value is not None]
        return "\n".join(["[[host]]", *lines, ""])

    def state(self) -> dict[str, list[str]]:
        """Returns everything that a run could leave behind, including a wrong clock."""
        began_s = time.time()
        printed = self.run(_WAIT_FOR_EXITS + "; printf '\f'; ".join(_INSPECTIONS.values())).split("\f")
        ended_s = time.time()
        state = {what: sorted(text.splitlines()) for what, text in zip(_INSPECTIONS, printed, strict=True)}
        off_s = float(state["clock"][0]) - began_s
        return {
            **state,
            "clock": [] if 0 <= off_s <= ended_s - began_s else [f"a clock that is off by {off_s:+.3f} s"],
            "processes": sorted(line.split(maxsplit=1)[1] for line in state["processes"] if not _TRANSIENT.match(line)),
        }


@dataclass
class Hosts:
    folder: Path
    machines: list[Machine]
    client_key: paramiko.PKey
    key_path: Path = field(init=False)

    def __post_init__(self) -> None:
        self.key_path = self.folder / "id"
        self.key_path.write_text(private_text(self.client_key))

    def inventory(self, *, user: str = ROOT, name: str = "hosts.toml", **shared: Any) -> str:
        """Writes an inventory of all hosts and returns its path. `shared` are the top-level settings."""
        values = {"user": user, "key": str(self.key_path), "become": "sudo" if user == SUDOER else "none", **shared}
        lines = [f"{key.replace('_', '-')} = {value!r}" for key, value in values.items() if value is not None]
        path = self.folder / name
        path.write_text("\n".join([*lines, "", *(machine.entry() for machine in self.machines)]))
        return str(path)

    def states(self) -> list[dict[str, list[str]]]:
        return [machine.state() for machine in self.machines]

    def changes(self, before: Sequence[Mapping[str, list[str]]]) -> list[str]:
        """Lists lasting differences from `before`. Under load, some storage drivers briefly omit files."""
        for _ in range(ATTEMPTS - 1):
            if not self._changes(before):
                return []
            time.sleep(RETRY_INTERVAL_S)
        return self._changes(before)

    def _changes(self, before: Sequence[Mapping[str, list[str]]]) -> list[str]:
        return [
            f"{machine.name}: {change} {thing}"
            for machine, then, now in zip(self.machines, before, self.states(), strict=True)
            for what in then
            for change, things, others in (("new", now[what], then[what]), ("gone", then[what], now[what]))
            for thing in things
            if thing not in others
        ]


@contextmanager
def hosts(
    names: Sequence[str], base: str, folder: Path, settings: Mapping[str, str] | None = None, *, systemd: bool = False
) -> Iterator[Hosts]:
    """Starts hosts under a unique run name. `base` is the node image, and `settings` are network sysctls."""
    run, client_key = f"test-hosts-{uuid4().hex[:8]}", generate()
    labels = {RUN_LABEL: run, OWNER_LABEL: owner()}
    with closing(connect()) as client:
        image = host_image(client, base, systemd=systemd)
        network = client.networks.create(f"raftstorm-{run}", labels=labels)
        made: list[Machine] = []
        try:
            made.extend(
                _machine(client, image, network.name, labels, name, client_key, settings or {}, systemd)
                for name in names
            )
            for machine in made:
                machine.run(f"timeout 120 sh -c {shlex.quote(_WAIT_FOR_BOOT)}")
            yield Hosts(folder, made, client_key)
        finally:
            for machine in made:
                machine.container.remove(force=True, v=True)
            network.remove()


def _machine(
    client: docker.DockerClient,
    image: str,
    network: str,
    labels: dict[str, str],
    name: str,
    client_key: paramiko.PKey,
    settings: Mapping[str, str],
    systemd: bool,
) -> Machine:
    host_key = generate()
    container = client.containers.run(
        image,
        name=f"{network}-{name}",
        hostname=name,
        labels=labels,
        environment={"HOST_KEY": private_text(host_key), "CLIENT_KEY": public_text(client_key)},
        ports={"22/tcp": ("127.0.0.1", None), "8000/tcp": ("127.0.0.1", None)},
        **({"cap_add": ["NET_ADMIN"]} if fuse_check.is_missing() else _WITH_FUSE),
        sysctls=dict(settings),
        network=network,
        # Volumes, because some image storage drivers make reading a file a thousand times slower.
        mounts=[Mount(target=target, source=None, type="volume", labels=labels) for target in _DISKS],
        **({"cgroupns": "private", "tmpfs": {"/run": ""}} if systemd else {"init": True}),
        detach=True,
    )
    container.reload()
    network_settings = container.attrs["NetworkSettings"]
    return Machine(
        name=name,
        container=container,
        host_key=host_key,
        address=network_settings["Networks"][network]["IPAddress"],
        ssh_port=int(network_settings["Ports"]["22/tcp"][0]["HostPort"]),
        client_port=int(network_settings["Ports"]["8000/tcp"][0]["HostPort"]),
    )


def host_image(client: docker.DockerClient, base: str, *, systemd: bool = False) -> str:
    """Builds the image if necessary and returns its tag."""
    boot = BOOT.replace("exec sleep infinity", _START_SYSTEMD) if systemd else BOOT
    dockerfile = DOCKERFILE.format(base=base, boot=boot.replace("\\", "\\\\").replace('"', '\\"'))
    if systemd:
        dockerfile += WITH_SYSTEMD
    tag = f"raftstorm/test-host:{sha256(dockerfile.encode()).hexdigest()[:12]}"
    try:
        client.images.get(tag)
    except docker.errors.ImageNotFound:
        client.images.build(fileobj=io.BytesIO(dockerfile.encode()), tag=tag, rm=True, forcerm=True)
    return tag
