"""Parameters that reach the servers: through a configuration file, a compose variable or the environment."""

import json
import shutil

import pytest

from raftstorm.client import Client, parameter
from raftstorm.harness.backends.compose import read_project
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node import CommandResult
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.run.planning import build_experiment
from raftstorm.harness.systems import etcd, nats
from raftstorm.harness.world.virtual import VirtualWorld
from tests.harness.systems.etcd.test_system import nodes


class Store(Client):
    threshold = parameter(1000, safe=(5, 20), env="THRESHOLD")
    sync = parameter(True, choices=(False,))

    def read(self, key): ...
    def write(self, key, value): ...


def installed(system, settings):
    cluster = nodes()
    VirtualWorld().run(system.with_parameters(settings).install(cluster, {}))
    [content] = cluster[0].control.files.values()
    return json.loads(content)


def test_etcd_gets_only_the_settings_that_differ():
    default, changed = installed(etcd.SYSTEM, []), installed(etcd.SYSTEM, ["snapshot_count=20", "election_timeout=300"])
    assert changed == default | {"snapshot-count": 20, "election-timeout": 300, "heartbeat-interval": 30}
    assert installed(etcd.SYSTEM, ["snapshot_count=100000"]) == default
    assert etcd.SYSTEM.with_parameters(["snapshot_count=20"]).server_environment == {"ETCD_SNAPSHOT_COUNT": "20"}
    assert build_experiment({"system": "etcd", "cluster": "local"}).param == ()


def test_nats_settings_go_to_their_sections():
    config = installed(nats.SYSTEM, ["ping_interval=1s", "max_outstanding_catchup=1024"])
    assert (config["ping_interval"], config["jetstream"]["max_outstanding_catchup"]) == ("1s", 1024)
    assert "write_deadline" not in config


def test_an_unknown_setting_is_refused():
    with pytest.raises(BadInput, match="snapshot_count"):
        etcd.SYSTEM.with_parameters(["snapshots=1"])


@pytest.mark.parametrize("arguments", [{"safe": 5}, {"safe": ("5",)}, {"env": "A B"}])
def test_invalid_declarations(arguments):
    with pytest.raises((TypeError, ValueError), match=r"safe|env"):
        parameter(1, **arguments)


@pytest.mark.processes
@pytest.mark.skipif(not (shutil.which("docker-compose") or shutil.which("docker")), reason="needs Docker Compose")
def test_a_parameter_reaches_the_command_and_the_environment_of_a_compose_node(tmp_path):
    file = tmp_path / "compose.yml"
    file.write_text("services:\n  db: {image: x, command: [serve, '--every=${THRESHOLD}'], environment: {A: b}}\n")
    system = Store.as_system().with_parameters(["threshold=5"])
    service = read_project(str(file), (), traits(system).server_environment).services["db"]
    assert list(service.command) == ["serve", "--every=5"]
    assert service.environment == {"A": "b", "THRESHOLD": "5"}


@pytest.mark.parametrize(("version", "has_new_name"), [("3.5.16", False), ("3.6.14", True)])
def test_etcd_gets_the_catch_up_setting_under_the_names_of_its_version(version, has_new_name, monkeypatch):
    async def run(*_, **__):
        return CommandResult(0, f"etcd Version: {version}\n", "")

    monkeypatch.setattr("tests.harness.systems.etcd.test_system.FakeControl.run", run)
    config = installed(etcd.SYSTEM, ["snapshot_catchup_entries=5"])
    assert ("snapshot-catchup-entries" in config) is has_new_name
    assert ("experimental-snapshot-catch-up-entries" in config) is not has_new_name
