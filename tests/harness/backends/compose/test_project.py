"""Parsing of compose files, and the choice of cluster nodes."""

from __future__ import annotations

import json
import re
import socket
import sys
from pathlib import Path
from typing import Any

import pytest

from raftstorm.harness.backends.compose import Project, cli, images, read_project
from raftstorm.harness.backends.compose.container import container_spec
from raftstorm.harness.backends.compose.outbound import outside_hosts
from raftstorm.harness.backends.compose.project import parse_project
from raftstorm.harness.backends.compose.service_definition import Volume
from raftstorm.harness.errors import BadInput
from raftstorm.harness.run.planning import read_plan


def project_of(services: str, nodes: tuple[str, ...] = ()) -> Project:
    """Parse `name=image` pairs."""
    pairs = (pair.split("=") for pair in services.split())
    return parse_project("c.yml", {"services": {name: {"image": image} for name, image in pairs}}, nodes)


def single(**service: Any) -> Project:
    return parse_project("c.yml", {"services": {"db": {"image": "x", **service}}})


@pytest.mark.parametrize(
    ("services", "nodes"),
    [
        ("db=x", "db"),
        ("zk1=zk zk2=zk zk3=zk ui=web", "zk1 zk2 zk3"),
        ("mongo1=m mongo2=m mongo-init=m", "mongo1 mongo2"),
        ("master=r replica-1=r replica-2=r", "master replica-1 replica-2"),
        ("e1=old e2=old e3=new", "e1 e2 e3"),
    ],
)
def test_obvious_nodes_are_inferred(services: str, nodes: str) -> None:
    assert project_of(services).nodes == tuple(nodes.split())


@pytest.mark.parametrize(
    ("service", "named"),
    [
        ({"privileged": True}, "'privileged'"),
        ({"pid": "host", "volumes_from": ["x"]}, "'pid', 'volumes_from'"),
        ({"network_mode": "host"}, "'network_mode: host'"),
        ({"networks": {"n": {"ipv6_address": "2001:db8::1"}}}, "'networks.n.ipv6_address'"),
        ({"extra_hosts": ["h:host-gateway"]}, "'extra_hosts'"),
        ({"volumes": ["/dev/null:/x"]}, "socket or device /dev/null"),
        ({"expose": ["1-999999999999"]}, "not a valid port"),
        ({"secrets": ["gone"]}, "'secrets.gone'"),
        ({"depends_on": ["gone"]}, "'depends_on' names gone"),
    ],
)
def test_unsupported_keys_are_rejected_by_name(service: dict[str, Any], named: str) -> None:
    with pytest.raises(BadInput, match=f"Service db in c.yml: .*{re.escape(named)}"):
        single(**service)


def test_short_and_long_syntax_agree() -> None:
    short = single(command="a 'b c'", ports=["127.0.0.1:81:80/tcp", "53/udp"], volumes=["v:/v:ro", "/data/"])
    long = single(
        command=["a", "b c"],
        ports=[{"published": "81", "target": 80}, {"target": 53, "protocol": "udp"}],
        volumes=[
            {"type": "volume", "source": "v", "target": "/v", "read_only": True, "volume": {}},
            {"type": "volume", "target": "/data"},
        ],
    )
    assert short == long
    assert (short.services["db"].ports, short.services["db"].published) == ((80,), {81: 80})


@pytest.mark.parametrize(
    ("service", "argv"),
    [
        ({}, ["entry", "cmd"]),
        ({"command": "c"}, ["entry", "c"]),
        ({"entrypoint": "e"}, ["e"]),
        ({"entrypoint": "", "command": "c"}, ["c"]),
    ],
)
def test_entrypoint_and_command_follow_docker(service: dict[str, Any], argv: list[str]) -> None:
    image = {"Config": {"Entrypoint": ["entry"], "Cmd": ["cmd"]}}
    assert container_spec(single(**service).services["db"], image, []).argv == argv


def test_power_faults_need_a_data_directory() -> None:
    assert "volumes" in single(volumes=["v:/v:ro"]).unsupported_capabilities(None)["power"]
    assert "power" not in single().unsupported_capabilities("/data")
    assert "power" not in single(volumes=["/data"]).unsupported_capabilities(None)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"services": "a"}, "add --compose"),
        ({"compose": "c.yml"}, "add --system"),
        ({"compose": "c.yml", "cluster": "local"}, "--cluster local"),
        ({"compose": "c.yml", "server": "x"}, "--server"),
        ({"compose": "missing.yml", "system": "etcd"}, "missing.yml does not exist"),
    ],
)
def test_conflicting_options_are_rejected(options: dict[str, str], message: str) -> None:
    with pytest.raises(BadInput, match=message):
        read_plan(options)


@pytest.mark.processes
@pytest.mark.usefixtures("compose_installed")
def test_compose_resolves_variables_extends_and_profiles(tmp_path: Path) -> None:
    (tmp_path / ".env").write_text("TAG=7\n")
    (tmp_path / "db.env").write_text("FROM_FILE=yes\n")
    (tmp_path / "base.yml").write_text("services: {base: {image: 'db:${TAG}', env_file: db.env}}")
    (tmp_path / "c.yml").write_text("""
services:
  db:
    extends: {file: base.yml, service: base}
    command: test $$HOME = x${RAFTSTORM_UNSET}
    volumes: ["./conf:/conf:ro"]
    healthcheck: {test: "true", interval: 1m30s}
  debug: {image: x, profiles: [debug], privileged: true}
""")
    project = read_project(str(tmp_path / "c.yml"))
    [service] = project.services.values()
    assert (service.image, service.environment) == ("db:7", {"FROM_FILE": "yes"})
    assert service.command == ["test", "$HOME", "=", "x"]
    assert service.volumes == (Volume("bind", str(tmp_path / "conf"), "/conf", read_only=True),)
    assert service.healthcheck == {"Test": ["CMD-SHELL", "true"], "Interval": 90e9}
    assert project.unset_variables == ("RAFTSTORM_UNSET",)


@pytest.mark.processes
@pytest.mark.usefixtures("compose_installed")
def test_profiles_and_secrets_come_from_dotenv(tmp_path: Path) -> None:
    (tmp_path / ".env").write_text("COMPOSE_PROFILES=cluster\nPHRASE='made up'\n")
    (tmp_path / "c.yml").write_text("""
services:
  db1: {image: x, secrets: [phrase], volumes: ["./conf:/conf:ro"]}
  db2: {image: x, profiles: [cluster]}
  db3: {image: x, profiles: [other]}
secrets: {phrase: {environment: PHRASE}}
""")
    project = read_project(str(tmp_path / "c.yml"))
    assert project.nodes == ("db1", "db2")
    assert [volume.source for volume in project.services["db1"].volumes] == [str(tmp_path / "conf"), "made up"]


def test_an_image_volume_enables_power_faults() -> None:
    assert "power" not in single().unsupported_capabilities(None, lambda name: ["/data"])
    assert "power" in single(tmpfs="/data").unsupported_capabilities(None, lambda name: ["/data"])
    assert "run once" in single().unsupported_capabilities(None, lambda name: None)["power"]


def fake_compose(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, program: str) -> str:
    monkeypatch.setattr(cli, "compose_command", lambda: [sys.executable, "-c", program])
    (tmp_path / "c.yml").touch()
    return str(tmp_path / "c.yml")


@pytest.mark.processes
def test_warnings_do_not_hide_the_error(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    warning = 'time="now" level=warning msg="The \\"TAG\\" variable is not set. Defaulting to a blank string."\n'
    path = fake_compose(monkeypatch, tmp_path, f"raise SystemExit({warning * 20 + 'db has no image'!r})")
    with pytest.raises(BadInput, match=r"c.yml: db has no image \(unset variables: TAG\)\.$"):
        read_project(path)


@pytest.mark.processes
def test_values_that_look_like_yaml_operators_stay_text(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    path = fake_compose(monkeypatch, tmp_path, "print('services: {db: {image: x, environment: {A: << , B: = }}}')")
    assert read_project(path).services["db"].environment == {"A": "<<", "B": "="}


@pytest.mark.processes
def test_a_build_receives_its_secrets(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    fake_compose(monkeypatch, tmp_path, "import sys; print(open(sys.argv[4]).read())")
    secrets = {"token": {"file": "/token"}, "unused": {"file": "/unused"}}
    service = {"build": {"context": "/src", "secrets": [{"source": "token"}]}}
    output: list[str] = []
    images._build(parse_project("c.yml", {"services": {"db": service}, "secrets": secrets}), output.append)
    assert json.loads(output[0])["secrets"] == {"token": {"file": "/token"}}


def application(**services: Any) -> Project:
    config = {"services": {"web": {"image": "shop", "ports": [80], "depends_on": [*services]}, **services}}
    return parse_project("c.yml", config, ["web:80", *services])


def test_a_stateless_service_does_not_prevent_power_faults() -> None:
    db = {"image": "postgres", "volumes": ["/data"]}
    assert not {"power", "disks", "upgrades"} & application(db=db).unsupported_capabilities(None).keys()
    with_broker = application(db=db, broker={"image": "nats"}).unsupported_capabilities(None)
    assert ("power" in with_broker, "upgrades" in with_broker) == (False, True)
    cluster = application(db=db, zk1={"image": "zookeeper"}, zk2={"image": "zookeeper"})
    assert "zk1 is unknown" in cluster.unsupported_capabilities(None)["power"]


@pytest.mark.parametrize(
    ("volumes", "stateless"),
    [
        (["DIR/src:/app", "/app/node_modules"], True),
        (["DIR/src:/app", "state:/app/var"], False),
        (["DIR/spool:/spool"], False),
    ],
)
def test_mounted_code_is_no_data(tmp_path: Path, volumes: list[str], stateless: bool) -> None:
    (tmp_path / "src").mkdir()
    (tmp_path / "src/worker.py").touch()
    worker = {"image": "tasks", "volumes": [each.replace("DIR", str(tmp_path)) for each in volumes]}
    assert application(worker=worker).is_stateless("worker") == stateless


def test_a_socket_in_a_read_only_directory_is_rejected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "deep").mkdir()
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("deep/app.sock")
    with pytest.raises(BadInput, match=r"socket or device .*deep/app\.sock"):
        single(volumes=[f"{tmp_path}:/run/app:ro"])
    assert single(volumes=[f"{tmp_path}:/run/app"]).services["db"].volumes[0].copied


@pytest.mark.parametrize(
    ("name", "value", "hosts"),
    [
        ("PAYMENTS_URL", "https://payments.example.invalid/v1?to=a@b.example", ["payments.example.invalid"]),
        ("DATABASE_URL", "postgres://app.user:pa.ss/word@prod.example.invalid:5432/shop", ["prod.example.invalid"]),
        ("SENTRY_DSN", "https://key.secret@errors.example.invalid/1", ["errors.example.invalid"]),
        ("SMTP_HOST", "smtp.example.invalid", ["smtp.example.invalid"]),
        ("KAFKA_BROKERS", "192.0.2.1:9092,db.internal:9092", ["192.0.2.1"]),
        ("CACHE_URL", "redis://db:6379 http://localhost:80 http://127.0.0.1/", []),
        ("API_KEY", "looks.like.host", []),
        ("DJANGO_SETTINGS_MODULE", "shop.settings", []),
    ],
)
def test_outside_hosts_are_named_without_secrets(name: str, value: str, hosts: list[str]) -> None:
    project = single(environment={name: value}, hostname="db.internal")
    assert outside_hosts(project.services.values(), project.host_names) == hosts


@pytest.mark.processes
@pytest.mark.usefixtures("compose_installed")
def test_an_override_file_is_merged_only_if_it_is_named(tmp_path: Path) -> None:
    (tmp_path / "compose.yml").write_text("services: {db: {image: x, environment: {TO: real}}}")
    (tmp_path / "compose.override.yml").write_text("services: {db: {environment: {TO: stub}}}")
    alone, both = (
        read_project(str(tmp_path / "compose.yml"), overrides=names) for names in ([], ["compose.override.yml"])
    )
    assert (alone.services["db"].environment, alone.unread_overrides) == ({"TO": "real"}, ("compose.override.yml",))
    assert (both.services["db"].environment, both.unread_overrides) == ({"TO": "stub"}, ())


def nested_aliases(levels: int, form: str) -> str:
    lines = ["x-a0: &a0 {a: 1}"]
    for level in range(1, levels + 1):
        aliases = ", ".join([f"*a{level - 1}"] * 9)
        lines.append(f"x-a{level}: &a{level} {form % aliases}")
    return "\n".join([*lines, "services: {db: {image: x}}"])


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (nested_aliases(11, "{<<: [%s]}"), "YAML aliases .* expand to more than 1,000,000 values"),
        (nested_aliases(11, "[%s]"), "YAML aliases .* expand to more than 1,000,000 values"),
        ("x-a:\n" + "- " * 100_000, "nested more than 100 deep"),
    ],
    ids=["merged", "listed", "deep"],
)
def test_a_file_that_explodes_is_refused_before_compose_sees_it(text: str, reason: str, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(text)
    with pytest.raises(BadInput, match=reason):
        cli.resolve(str(tmp_path / "compose.yaml"))


BOMB = nested_aliases(11, "{<<: [%s]}")
EXTENDS = "services: {db: {extends: {file: %s, service: db}}}"
DIAMONDS = {f"{level}.yml": f"include: [{level + 1}.yml, {level + 1}.yml]" for level in range(30)}


@pytest.mark.parametrize(
    ("text", "others", "reason"),
    [
        (EXTENDS % "a.yml", {"a.yml": BOMB}, "aliases in .*a.yml"),
        (EXTENDS % "sub/a.yml", {"sub/a.yml": EXTENDS % "b.yml", "sub/b.yml": BOMB}, "aliases in .*b.yml"),
        ("x: &x {extends: {file: a.yml}}\nservices: {db: {<<: *x, ports: !reset []}}", {"a.yml": BOMB}, "aliases"),
        ("include: [a.yml]", {"a.yml": BOMB}, "aliases"),
        ("include: [{path: [a.yml, b.yml]}]", {"a.yml": "include: [a.yml]", "b.yml": BOMB}, "aliases in .*b.yml"),
        ("include: [0.yml]", DIAMONDS, "more than 1,000 times"),
        ("include: [a.yml]", {"a.yml": "#" * (2 << 20)}, "exceeds 1 MiB"),
        (EXTENDS % "/dev/zero", {}, "not a regular file"),
        ("services: {db: {env_file: /dev/zero}}", {}, "is a device"),
        (nested_aliases(0, "") + f"\nx: &x {'a' * 20_000}\ny: [{'*x, ' * 900}]", {}, "16 MiB of text"),
    ],
    ids=["extends", "chain", "merged", "include", "paths", "diamonds", "large", "device", "variables", "text"],
)
def test_the_limits_cover_every_file_that_compose_would_read(
    text: str, others: dict[str, str], reason: str, tmp_path: Path
) -> None:
    (tmp_path / "sub").mkdir()
    for name, content in {"compose.yaml": text, **others}.items():
        (tmp_path / name).write_text(content)
    with pytest.raises(BadInput, match=reason):
        cli.resolve(str(tmp_path / "compose.yaml"))


def test_a_few_levels_of_aliases_are_accepted(tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(nested_aliases(4, "{<<: [%s]}"))
    assert cli.discover_overrides(str(tmp_path / "compose.yaml")) == []


@pytest.mark.parametrize(("text", "seconds"), [("1m30s", 90), ("1.5s", 1.5), ("1s500ms", 1.5), ("2500us", 0.0025)])
def test_durations(text: str, seconds: float) -> None:
    [service] = single(stop_grace_period=text).services.values()
    assert service.stop_grace_period_s == pytest.approx(seconds)


def test_an_invalid_duration_is_refused() -> None:
    with pytest.raises(BadInput, match="'stop_grace_period' is invalid: 'soon' is not a duration"):
        single(stop_grace_period="soon")
