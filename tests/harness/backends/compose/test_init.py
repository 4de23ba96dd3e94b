"""Which files `init` merges, and how it writes down its guesses."""

import json
import subprocess
import tomllib
from pathlib import Path
from runpy import run_path

import pytest

from raftstorm.harness.backends.compose import read_project
from raftstorm.harness.backends.compose.cli import compose_command, discover_overrides, resolve
from raftstorm.harness.backends.compose.project import parse_project
from raftstorm.harness.backends.compose.topology import infer_topology
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.layout import DeclaredPorts
from tests.command import command
from tests.harness.backends.compose.test_application import CASES, DB, service
from tests.harness.backends.compose.test_topology import BALANCED, KAFKA, OWN_PORTS, TIERS, load, series, summary

pytestmark = pytest.mark.usefixtures("in_tmp_path")


@pytest.fixture
def init(monkeypatch):
    """Runs `init` on services that Compose has already resolved, and returns the `services` that it writes."""

    def run(services, *options):
        Path("c.yml").touch()
        config = {"name": "app", "services": services}
        monkeypatch.setattr("raftstorm.harness.backends.compose.project.resolve", lambda *_: (config, []))
        assert command("init", "--compose", "c.yml", *options) == 0
        return tomllib.loads(Path("raftstorm.toml").read_text())["services"]

    return run


@pytest.mark.parametrize("services", [BALANCED, KAFKA, OWN_PORTS, TIERS, *(stack for stack, _ in CASES.values())])
def test_the_written_services_select_what_was_inferred(init, services):
    written, inferred = load(services, " ".join(init(services))), load(services)
    assert written.selected
    assert {*summary(written).replace("?", "").split()} == {*summary(inferred).replace("?", "").split()}


def test_a_service_that_was_left_out_is_a_guess_in_a_comment(init, capsys):
    collector = service("sink", port=4318, image="otel/opentelemetry-collector-contrib")
    init({"collector": collector, "sink": {"build": {"context": "/absent"}, "expose": [9000]}})
    assert '#   "collector": a tool (guess)\n' in Path("raftstorm.toml").read_text()
    assert "9000 (guess)  yes (guess)" in capsys.readouterr().out


def test_what_the_user_states_is_no_guess(init, capsys):
    assert init({"api": service("db", port=80), **DB}, "--services=api:80,db") == ["api:80", "db"]
    assert "guess" not in capsys.readouterr().out + Path("raftstorm.toml").read_text()


def test_a_role_is_not_named_if_one_of_its_services_is_left_out(init):
    assert init(series("db", 3, expose=[80]), "--services=-db3") == ["db1", "db2", "-db3"]


@pytest.mark.parametrize(("databases", "promised"), [(2, (None, ())), (3, (60, ["failover@api"]))])
def test_failover_is_promised_for_a_role_of_three_nodes(init, databases, promised):
    init(series("db", databases, expose=[80]) | {f"api{n}": service("db1", port=81) for n in (1, 2)})
    *_, client = run_path("system.py").values()
    assert (client.failover_timeout_s, client.not_promised) == promised


def test_replicas_keep_their_own_ports(init):
    services = {f"api{n}": service("db", port=80 + n, command=f"serve --port 8{n}") for n in (1, 2)}
    assert init(services | DB) == ["api1:81", "api2:82", "db"]


@pytest.mark.parametrize(
    ("other", "is_replica"),
    [
        ({"command": "app --consume"}, False),
        ({"command": "app --consume", "depends_on": ["web1"]}, False),
        ({"command": "app --serve"}, True),
        ({"command": "app --join web1"}, True),
        ({"command": "app --id 3", "expose": [80]}, True),
    ],
)
def test_a_shared_image_alone_does_not_require_the_client_port(other, is_replica):
    services = series("web", 2, "app", command="app --serve", expose=[80]) | {"other": {"image": "app", **other}}
    roles = load(services, "web1:80 web2:80 other").roles
    assert (roles["other"] == roles["web1"]) == is_replica


@pytest.mark.processes
@pytest.mark.usefixtures("compose_installed")
class TestDiscovery:
    def write(self, *names):
        for number, name in enumerate(names):
            Path(name).write_text(json.dumps({"services": {f"s{number}": {"image": "x"}}}))

    @pytest.mark.parametrize(
        ("dotenv", "expected"),
        [("", "docker-compose.override.yml"), ("COMPOSE_FILE=compose.yaml:workers.yaml", "workers.yaml")],
    )
    def test_the_files_are_those_that_compose_reads(self, dotenv, expected):
        names = ["compose.yaml", "docker-compose.override.yml", "workers.yaml", "other.override.yml"]
        self.write(*names)
        Path(".env").write_text(dotenv)
        assert discover_overrides("compose.yaml") == [expected]
        services = subprocess.check_output([*compose_command(), "config", "--services"], text=True)
        assert sorted(services.split()) == ["s0", f"s{names.index(expected)}"]

    def test_the_environment_names_files(self, monkeypatch):
        Path("stack").mkdir()
        self.write("stack/base.yml")
        monkeypatch.setenv("COMPOSE_FILE", "stack/base.yml,b.yml,stack/a.yml")
        monkeypatch.setenv("COMPOSE_PATH_SEPARATOR", ",")
        assert discover_overrides("stack/base.yml") == ["../b.yml", "a.yml"]

    def test_a_file_without_a_default_name_has_no_override(self):
        self.write("stack.yml", "compose.override.yml")
        assert discover_overrides("stack.yml") == []

    def test_an_error_names_the_override(self):
        self.write("compose.yaml")
        Path("broken.yaml").write_text("services:\n\ts0:")
        with pytest.raises(BadInput, match=r"rejected compose\.yaml, merged with broken\.yaml"):
            resolve("compose.yaml", overrides=["broken.yaml"])


@pytest.mark.parametrize(
    ("image", "base", "port"), [("cockroachdb/cockroach", "Postgres", 26257), ("mariadb:11", "MySQL", 3306)]
)
def test_a_database_gets_a_subclass_without_the_forms_that_are_known_to_fail(init, image, base, port):
    init({"db": {"image": image}})
    *_, client = run_path("system.py").values()
    declared = DeclaredPorts(client.client_ports, protocol=client.protocol_ports)
    [node] = infer_topology(parse_project("c.yml", {"name": "app", "services": {"db": {"image": image}}}, []), declared)
    assert (client.__base__.__name__, node.client_ports[0], len(client.excluded_forms)) == (base, port, 1)


@pytest.mark.processes
@pytest.mark.usefixtures("compose_installed")
def test_three_alike_services_get_a_file_with_five(capsys):
    services = series("kv", 3, expose=[80], environment={"PEERS": "kv1,kv2,kv3"})
    Path("c.yml").write_text(json.dumps({"services": services}))
    assert command("init", "--compose", "c.yml") == 0
    assert "raftstorm run raftstorm.toml --compose c-five.yml --scenario all" in capsys.readouterr().out
    selected = tomllib.loads(Path("raftstorm.toml").read_text())["services"]
    assert read_project("c-five.yml", selected).nodes == ("kv1", "kv2", "kv3", "kv4", "kv5")
