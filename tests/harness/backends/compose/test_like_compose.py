"""Compose is the oracle: each small stack prints what it sees, under `compose up` and under raftstorm.

A difference that remains must be listed in docs/reference/compose.md.
"""

from __future__ import annotations

import asyncio
import json
import re
import socket
import subprocess
import time
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

import docker
import pytest
import yaml

from raftstorm.harness.backends.compose import outbound, read_project
from raftstorm.harness.backends.compose.cli import compose_command
from raftstorm.harness.backends.compose.cluster import ComposeCluster
from raftstorm.harness.backends.compose.images import prepare_images
from raftstorm.harness.backends.docker import fuse_check
from raftstorm.harness.backends.docker.cleanup import remove_run
from raftstorm.harness.backends.docker.engine import RUN_LABEL
from raftstorm.harness.plugins.system import Traits
from raftstorm.harness.world.real import RealWorld

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("compose_installed")]

DEADLINE_S = 120
MANUAL = Path(__file__).parents[4] / "docs/reference/compose.md"
SERVE = "exec python3 -m http.server 8080"


@dataclass
class Stack:
    """`script` is the shell script of a service. The first service, and those in `nodes`, are nodes."""

    text: str
    sees: dict[str, str]
    """What the services print under Compose, as `see NAME VALUE`."""
    files: dict[str, str] = field(default_factory=dict)
    nodes: tuple[str, ...] = ()
    stopped: tuple[str, ...] = ()
    """These are stopped once everything else is printed, and their exit codes are added under their names."""
    override: str = ""
    differs: dict[str, tuple[str, str]] = field(default_factory=dict)
    """What is printed under raftstorm instead, and the words with which the manual admits it."""


STACKS = {
    "mounts": Stack(
        f"""
services:
  web:
    volumes: ["./src:/usr/local", /usr/local/bin, "state:/usr/local/var", "./one.txt:/one.txt"]
    script: |
      cd /usr/local
      see from-image $(ls bin | grep -x -e node-parent -e old.txt)
      see named-volume $(ls var)
      for file in /one.txt flag.txt missing/new.txt uploads/new.txt; do echo new > $file; done
      {SERVE}
  worker:
    volumes: ["./src/uploads:/uploads", "./src/missing:/missing", "./src/flag.txt:/flag", "./one.txt:/one.txt"]
    script: |
      until [ -s /uploads/new.txt ]; do sleep 0.1; done
      see inner $(ls /uploads /missing | grep txt; cat /flag)
      see shared-file $(cat /one.txt)
      exec sleep infinity
  viewer:
    volumes: [".:/project:ro", "./src/uploads:/uploads:ro"]
    script: |
      until [ -s /uploads/new.txt ]; do sleep 0.1; done
      see outer $(cat /project/src/uploads/new.txt /project/src/bin/old.txt)
      see read-only $(touch /uploads/x || touch /project/src/x || echo yes)
volumes: {{state: {{}}}}
""",
        files=dict.fromkeys(
            ["src/bin/old.txt", "src/var/old.txt", "src/uploads/old.txt", "src/flag.txt", "one.txt"], "old\n"
        ),
        nodes=("worker",),
        sees={
            "from-image": "node-parent",
            "named-volume": "",
            "inner": "new.txt new.txt old.txt new",
            "shared-file": "new",
            "outer": "new old",
            "read-only": "yes",
        },
        differs={"shared-file": ("old", "Each service has its own copy of a writable file")},
    ),
    "startup": Stack(
        f"""
services:
  web:
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
    environment: {{PAYMENTS: real}}
    user: "1000"
    working_dir: /tmp
    extra_hosts: ["named:192.0.2.1"]
    networks: [front]
    script: |
      see settings $(id -u) $PWD $PAYMENTS $(grep named /etc/hosts)
      see other-network $(timeout 2 getent hosts db > /dev/null && echo yes || echo no)
      {SERVE}
  migrate:
    depends_on: {{db: {{condition: service_healthy}}}}
    script: see first-check $(cat /shared/early || echo late)
    volumes: ["shared:/shared"]
  db:
    healthcheck:
      test: '[ $$(($$(date +%s%3N) - $$(cat /shared/began))) -gt 1500 ] || echo early > /shared/early'
      interval: 4s
    volumes: ["shared:/shared"]
    script: date +%s%3N > /shared/began; exec sleep infinity
networks: {{front: {{}}}}
volumes: {{shared: {{}}}}
""",
        override="services: {web: {environment: {PAYMENTS: stub}}}",
        sees={"first-check": "late", "settings": "1000 /tmp stub 192.0.2.1 named", "other-network": "no"},
        differs={"other-network": ("yes", "All services share one network")},
    ),
    "signals": Stack(
        f"""
services:
  web:
    script: see pid-1 $([ $$ = 1 ] && echo yes || echo no); {SERVE}
    stop_grace_period: 1s
  shell:
    script: see shell-runs yes; sleep 600; echo never
    stop_grace_period: 1s
  handler:
    script: trap 'exit 7' TERM; see handler-runs yes; sleep 600 & wait
  with-init:
    init: true
    script: see with-init-runs yes; exec sleep 600
  waiter:
    script: |
      exec python3 -uc 'from signal import *
      pthread_sigmask(SIG_BLOCK, [15]); print("see waiter-runs yes"); sigwait([15])'
""",
        nodes=("shell", "handler", "with-init", "waiter"),
        stopped=("web", "shell", "handler", "with-init", "waiter"),
        sees={"pid-1": "yes", "web": "137", "shell": "137", "handler": "7", "with-init": "143", "waiter": "0"}
        | {f"{name}-runs": "yes" for name in ("shell", "handler", "with-init", "waiter")},
        differs={"pid-1": ("no", "A node's main process is not PID 1")},
    ),
    "internal": Stack(
        f"""
services:
  web:
    networks: [closed]
    script: until reach helper 8080 | grep -q yes; do sleep 0.1; done; see inside yes; {SERVE}
  helper:
    networks: [closed]
    expose: [8080]
    script: {SERVE}
  proxy:
    networks: [closed, default]
    script: see two-networks $(reach LISTENER)
networks: {{closed: {{internal: true}}}}
""",
        sees={"inside": "yes", "two-networks": "yes"},
    ),
}
FUNCTIONS = """
see() { echo see "$@"; }
reach() { timeout 3 bash -c ": < /dev/tcp/$1/$2" && echo yes || echo no; }
"""


@pytest.fixture
def listener(engine):
    """The address of a server outside the stack: a socket of this process, on the default bridge."""
    gateway = engine.networks.get("bridge").attrs["IPAM"]["Config"][0].get("Gateway", "172.17.0.1")
    with socket.create_server((gateway, 0)) as server:
        yield server.getsockname()


def write(stack, directory, image, name, listener):
    config = yaml.safe_load(stack.text.replace("LISTENER", "{} {}".format(*listener)))
    config["networks"] = {"default": {}, **config.get("networks", {})}
    for service in config["services"].values():
        service.setdefault("dns", ["127.0.0.1"])  # no lookup leaves the container
        service |= {"image": image, "command": ["sh", "-c", (FUNCTIONS + service.pop("script")).replace("$", "$$")]}
    for section in ("services", "networks", "volumes"):
        for resource in config.get(section, {}).values():
            resource["labels"] = {RUN_LABEL: name}
    files = {"compose.yml": json.dumps(config), "compose.override.yml": stack.override or "services: {web: {}}"}
    for path, text in (stack.files | files).items():
        (directory / path).parent.mkdir(parents=True, exist_ok=True)
        (directory / path).write_text(text)
    return list(config["services"])


def seen_in(logs):
    return dict(re.findall(r"^see (\S+) ?(.*)$", b"\n".join(logs).decode(), re.MULTILINE))


def wait_for_output(stack, read_logs):
    deadline = time.monotonic() + DEADLINE_S
    while (seen := seen_in(read_logs())).keys() < stack.sees.keys() - set(stack.stopped):
        assert time.monotonic() < deadline, read_logs()
        time.sleep(0.2)
    return seen


def under_compose(stack, directory, name, engine):
    command = [
        *compose_command(),
        "-p",
        re.sub(r"\W", "", name.lower()),
        "-f",
        "compose.yml",
        "-f",
        "compose.override.yml",
    ]
    try:
        subprocess.run([*command, "up", "-d"], cwd=directory, check=True, capture_output=True)
        containers = engine.containers.list(all=True, filters={"label": f"{RUN_LABEL}={name}"})
        by_service = {each.labels["com.docker.compose.service"]: each for each in containers}
        seen = wait_for_output(stack, lambda: [each.logs() for each in containers])
        for service in stack.stopped:  # one at a time, since an old engine can hang otherwise
            subprocess.run([*command, "stop", service], cwd=directory, check=True, capture_output=True)
            seen[service] = str(by_service[service].wait()["StatusCode"])
        return seen
    finally:
        remove_run(engine, name)


def under_raftstorm(stack, directory, name, image, first, **options):
    project = read_project(
        str(directory / "compose.yml"), [f"{first}:8080", *stack.nodes], overrides=["compose.override.yml"]
    )
    cluster = ComposeCluster(
        name, project, prepare_images(project, lambda line: None), Traits(), image=image, **options
    )

    async def stop():
        await cluster.capabilities(RealWorld(1), SimpleNamespace()).shutdowns.stop(stack.stopped)
        await asyncio.gather(*(node.server._wait_exited() for node in cluster.nodes if node.name in stack.stopped))
        return {
            node.name: str(end.code) for node in cluster.nodes for end in await node.server.exits(time.monotonic_ns)
        }

    with asyncio.Runner() as runner:
        runner.run(cluster.up())
        try:
            seen = wait_for_output(stack, lambda: runner.run(cluster.container_logs()).values())
            return seen | runner.run(stop())
        finally:
            runner.run(cluster.down())


def expected_here(stack):
    return stack.sees | {key: value for key, (value, _) in stack.differs.items()}


@pytest.mark.parametrize("stack", STACKS.values(), ids=STACKS)
def test_a_stack_sees_what_it_sees_under_compose(stack, tmp_path, name, node_image, engine, listener):
    theirs, ours = tmp_path / "compose", tmp_path / "raftstorm"
    [first, *_], _ = (write(stack, directory, node_image, name, listener) for directory in (theirs, ours))
    before = {path: path.is_file() and path.read_text() for path in ours.rglob("*")}
    assert under_compose(stack, theirs, name, engine) == stack.sees
    assert under_raftstorm(stack, ours, name, node_image, first, block_outbound=False) == expected_here(stack)
    assert {path: path.is_file() and path.read_text() for path in ours.rglob("*")} == before
    for _, admission in stack.differs.values():
        assert admission in MANUAL.read_text()


@pytest.mark.slow
@pytest.mark.skipif(fuse_check.is_missing(), reason=fuse_check.MISSING)
def test_faulty_disks_keep_overlapping_mounts_shared(tmp_path, name, node_image, listener):
    stack = STACKS["mounts"]
    write(stack, tmp_path, node_image, name, listener)
    assert under_raftstorm(stack, tmp_path, name, node_image, "web", faulty_disks=True) == expected_here(stack)


@pytest.mark.parametrize("internal", [False, True], ids=["block-outbound", "internal"])
def test_blocked_connections_are_reported_with_their_destination(tmp_path, name, node_image, listener, internal):
    """Compose is no oracle here: whether an internal network reaches the host depends on the engine's version."""
    stack = Stack(
        f"""
services:
  web: {{script: 'see node $(reach LISTENER); {SERVE}'}}
  mailer:
    dns: [{listener[0]}]
    script: >-
      timeout 8 getent hosts mail.example.invalid; see lookup $?;
      getent hosts web; see supporting $(reach LISTENER)
networks: {{default: {{internal: {internal}}}}}
""",
        sees={"node": "no", "supporting": "no", "lookup": "2"},  # the lookup has failed, and not hung
    )
    write(stack, tmp_path, node_image, name, listener)
    notices = []
    seen = under_raftstorm(stack, tmp_path, name, node_image, "web", block_outbound=not internal, notify=notices.append)
    assert seen == stack.sees
    address = "{}:{}".format(*listener)
    [warning] = [notice for notice in notices if "blocked" in notice]
    assert warning.startswith(
        f"warning: mailer was blocked from reaching mail.example.invalid, {address}. "
        f"web was blocked from reaching {address}. To allow that, "
    )
    assert ("`internal`" in warning, "block-outbound = false" in warning) == (internal, True)


def test_the_engine_asks_no_name_server_of_the_host_for_a_blocked_service(
    tmp_path, name, node_image, listener, monkeypatch
):
    """It would do that from the host's namespace, unless the container names a server."""
    stack = Stack(
        f"""
services:
  web: {{dns: [], script: 'getent hosts mailer > /dev/null; see inside $?; {SERVE}'}}
  mailer: {{dns: [], script: 'sleep 600'}}
""",
        sees={"inside": "0"},
    )
    write(stack, tmp_path, node_image, name, listener)
    create, name_servers = docker.APIClient.create_container, []

    def recording_create(api, *arguments, **options):
        if options["host_config"].get("PortBindings") or "NET_ADMIN" in options["host_config"].get("CapAdd", ()):
            name_servers.append(options["host_config"].get("Dns"))
        return create(api, *arguments, **options)

    monkeypatch.setattr(docker.APIClient, "create_container", recording_create)
    assert under_raftstorm(stack, tmp_path, name, node_image, "web", block_outbound=True) == stack.sees
    assert name_servers == [[outbound.NAME_SERVER]] * 2
