"""What a compose file says about stopping and upgrading its nodes."""

import asyncio
import io

import pytest

from raftstorm.harness.backends.compose.backend import upgradable_nodes
from raftstorm.harness.backends.compose.images import Upgrade
from raftstorm.harness.backends.compose.topology import infer_topology
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.capabilities import Version
from raftstorm.harness.plugins.node.layout import DeclaredPorts
from raftstorm.harness.world.real import RealWorld
from tests.end_to_end.processes import leftovers
from tests.harness.backends.compose.test_cluster import HttpSystem, create_cluster
from tests.harness.backends.compose.test_topology import load, series

SERVICES = series("db", 2, "acme/db:1", expose=[90]) | series("locks", 2, "host:5000/etcd:3.4", expose=[91])


def upgradable(image, selection):
    project = load(SERVICES, selection)
    return upgradable_nodes(project, infer_topology(project, DeclaredPorts()), image)


@pytest.mark.parametrize(
    ("image", "selection", "nodes"),
    [
        ("db:2", "db:90 locks", ["db1", "db2"]),
        ("quay.io/coreos/etcd@sha256:00", "db:90 locks", ["locks1", "locks2"]),
        ("my-build", "db:90 locks", ["db1", "db2"]),
        ("db:2", "db:90 locks:91", ["db1", "db2"]),
    ],
)
def test_the_new_image_replaces_its_predecessor_only(image, selection, nodes):
    assert upgradable(image, selection) == nodes


def test_an_ambiguous_image_is_refused():
    with pytest.raises(BadInput, match="none is named like my-build"):
        upgradable("my-build", "db:90 locks:91")


def test_a_node_without_a_volume_would_lose_its_data():
    assert "data directory of db1 is unknown" in load(SERVICES).unsupported_capabilities(None)["upgrades"]
    assert "upgrades" not in load(SERVICES).unsupported_capabilities("/data")


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ({}, (None, None)),
        ({"stop_signal": "SIGINT", "stop_grace_period": "1m30s"}, ("SIGINT", 90)),
        ({"stop_grace_period": "0s"}, (None, 0)),
    ],
)
def test_stop_settings(keys, expected):
    service = load(series("db", 1, **keys)).services["db1"]
    assert (service.stop_signal, service.stop_grace_period_s) == expected


PROJECT = """
services:
  db:
    image: IMAGE
    stop_grace_period: 3s
    volumes: ["/data", "./db.conf:/etc/db/db.conf"]
    command:
      - bash
      - -c
      - |
        trap 'echo got USR1; exit' USR1
        trap 'echo got TERM' TERM
        echo -n " $${RELEASE:-old}" | tee -a /data/starts /etc/db/db.conf >> /tmp/starts
        echo data: $$(cat /data/starts), file: $$(cat /etc/db/db.conf), layer: $$(cat /tmp/starts)
        python3 -m http.server 8080 2> /dev/null > /dev/null &
        while true; do wait; done
"""


@pytest.mark.docker
@pytest.mark.usefixtures("compose_installed")
def test_a_new_container_keeps_the_mounts_and_the_log(tmp_path, name, node_image, engine):
    async def exercise():
        await cluster.up()
        try:
            upgrades = cluster.capabilities(RealWorld(1), HttpSystem()).upgrades
            for version, label, forced in ((Version.NEW, "new", True), (Version.OLD, node_image, False)):
                assert (await upgrades.switch(["db"], version)).details["db"]["forced"] is forced
                started = await upgrades.start(["db"])
                assert (started.effective, started.details["versions"]) == (True, {"db": label})
            return (await cluster.container_logs())["db"].decode()
        finally:
            await cluster.down()

    (tmp_path / "db.conf").touch()
    dockerfile = f"FROM {node_image}\nENV RELEASE=new\nSTOPSIGNAL SIGUSR1\n"
    new, _ = engine.images.build(fileobj=io.BytesIO(dockerfile.encode()), rm=True)
    try:
        cluster = create_cluster(tmp_path, PROJECT, name, node_image, upgrade=Upgrade("new", new.attrs, ["db"]))
        log = asyncio.run(exercise())
    finally:
        new.remove()
    assert log.splitlines() == [
        "data: old, file: old, layer: old",
        "got TERM",
        "data: old new, file: old new, layer: new",
        "got USR1",
        "data: old new old, file: old new old, layer: old",
    ]
    assert leftovers(engine, name) == []
