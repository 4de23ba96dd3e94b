"""Which services get faults, which serve clients, and on which ports."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.clients.mysql import MySQL
from raftstorm.clients.postgres import Postgres
from raftstorm.clients.redis import Redis
from raftstorm.harness.backends.compose.ports import find_ports
from raftstorm.harness.backends.compose.project import Project, parse_project
from raftstorm.harness.backends.compose.topology import infer_topology, pin_selection
from raftstorm.harness.cli.topology_table import format_topology
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.layout import DeclaredPorts


def series(name: str, count: int, image: str = "x", **keys: Any) -> dict[str, Any]:
    return {f"{name}{number}": {"image": image, **keys} for number in range(1, count + 1)}


def load(services: dict[str, Any], selection: str = "", **top_level: Any) -> Project:
    return parse_project("c.yml", {"name": "app", "services": services, **top_level}, selection.split())


def summary(project: Project, declared: tuple[int, ...] = ()) -> str:
    """Returns `role/node:port` for each node, with `?` after a guessed connection."""
    return " ".join(
        f"{node.role}/{node.name}" + (f":{node.client_ports[0]}{'?' * node.connection_guessed}" if node.clients else "")
        for node in infer_topology(project, DeclaredPorts(declared))
    )


TIERS = series("front", 2, command="srv gateway --to store1:81", ports=["1:70"]) | series(
    "store", 2, command="srv --listen 0.0.0.0:81"
)
OWN_PORTS = {f"db{n}": {"image": "x", "ports": [f"7{n}:7{n}"]} for n in (1, 2)}
BALANCED = series("db", 2, expose=[90]) | {"lb": {"image": "nginx", "ports": ["90:90"]}}
KAFKA = {
    "k1": {"image": "kafka", "environment": {"KAFKA_PROCESS_ROLES": "controller"}},
    "k2": {"image": "kafka", "environment": {"KAFKA_PROCESS_ROLES": "broker", "L": "CONTROLLER://:93,OUT://:94"}},
}
VIEWER = {"view": {"image": "redis-view", "ports": ["80:80"]}}
SCRIPTED = series("db-meta", 1, command="sh -c 'ulimit -c 0; metas'", ports=[1]) | series(
    "db-data", 2, command="sh -c 'ulimit -c 0; datas & wait'", ports=[2]
)
TWO_LANGUAGES = {
    name: {"image": name[:2], "ports": [port], "environment": {"ALL": "py1:1,py2:2,go1:3"}}
    for port, name in enumerate(["py1", "py2", "go1"], 1)
}
BLOCKED = series("db", 2, expose=[80]) | {"logs": {"image": "y", "privileged": True}}


@pytest.mark.parametrize(
    ("services", "selection", "declared", "expected"),
    [
        (TIERS, "", (), "front/front1:70? front/front2:70? store/store1 store/store2"),
        (TIERS, "", (70,), "front/front1:70 front/front2:70 store/store1 store/store2"),
        (TIERS, "", (81,), "front/front1 front/front2 store/store1:81? store/store2:81?"),
        (TIERS, "front1 store1", (70,), "front/front1:70 store/store1"),
        (TIERS, "api=front data=store1+store2:81", (70,), "api/front1 api/front2 data/store1:81 data/store2:81"),
        (TIERS, "-store", (70,), "front/front1:70 front/front2:70"),
        (OWN_PORTS, "", (71, 72), "db/db1:71 db/db2:72"),
        (OWN_PORTS, "", (71,), "db/db1:71 db/db2:72?"),
        (series("db", 1, environment={"REST": "db1:88"}), "", (54, 88), "db/db1:54"),
        (series("db", 1, ports=["9:9"]), "", (54,), "db/db1:54"),
        (series("db", 1, command="s --peer-addr :11 --client-addr :12", expose=[11, 12]), "", (), "db/db1:12"),
        (series("db", 1, environment={"METRICS_PORT": 11}, expose=[11, 12]), "", (), "db/db1:12"),
        (series("db", 1, "etcd", expose=[2380]), "", (), "db/db1:2379"),
        (BALANCED, "", (90,), "db/db1:90? db/db2:90? lb/lb"),
        (BALANCED, "db1 lb", (90,), "db/db1:90? lb/lb:90?"),
        (KAFKA, "", (), "controller/k1 kafka/k2:94?"),
        (
            series("etcd", 2, "p", command="etcd") | series("patroni", 1, "p"),
            "",
            (),
            "etcd/etcd1 etcd/etcd2 patroni/patroni1:5432",
        ),
        (
            series("old", 1, "x:1", command="s") | series("new", 1, "x:2", command="s"),
            "",
            (5,),
            "server/new1:5 server/old1:5",
        ),
        (series("r", 1, "redis") | {"join": {"image": "redis", "command": "redis-cli r1"}}, "", (5,), "redis/r1:5"),
        (
            {"db": {"image": "x", "deploy": {"replicas": 2}}, "off": {"image": "x", "scale": 0}},
            "",
            (5,),
            "db/db-1:5 db/db-2:5",
        ),
        (BLOCKED, "", (80,), "db/db1:80 db/db2:80"),
        (BLOCKED, "db1", (80,), "db/db1:80"),
        (series("db", 2, expose=[11, 12]), "", (), "db/db1:11? db/db2:11?"),
        (series("db", 2, expose=[11, 12], environment={"ALL": "db1:11,db2:11"}), "", (), "db/db1:12 db/db2:12"),
        (series("r", 3, "redis") | VIEWER, "", (), "redis/r1:6379 redis/r2:6379 redis/r3:6379 view/view"),
        (
            series("db", 2, command="serve") | {"ping": {"image": "x", "command": "ping db1"}},
            "",
            (5,),
            "db/db1:5 db/db2:5",
        ),
        (SCRIPTED, "", (), "db-data/db-data1:2? db-data/db-data2:2? db-meta/db-meta1"),
        (TWO_LANGUAGES, "", (), "server/go1:3 server/py1:1 server/py2:2"),
    ],
)
def test_topology(services: dict[str, Any], selection: str, declared: tuple[int, ...], expected: str) -> None:
    project, ports = load(services, selection), DeclaredPorts(declared)
    assert summary(project, declared) == expected
    stored = pin_selection(project, ports, infer_topology(project, ports))
    assert summary(load(services, " ".join(stored)), declared) == expected.replace("?", "")


def test_the_table_marks_guesses_and_explains_other_services() -> None:
    project = load(TIERS | {"grafana": {"image": "grafana"}, "logs": BLOCKED["logs"]}, "-front2 -store2")
    assert format_topology(infer_topology(project, DeclaredPorts()), project.others).splitlines()[:-1] == [
        "name     role   client port  faults",
        "front1   front  70 (guess)   yes",
        "store1   store  -            yes",
        "logs     -      -            no: left out, because 'privileged' is not supported",
        "front2   -      -            no: left out by --services",
        "store2   -      -            no: left out by --services",
        "grafana  -      -            no: a tool (guess)",
    ]
    assert list(project.services) == ["front1", "grafana", "store1"]


def test_a_replica_without_clients_is_polled_on_the_port_of_its_siblings() -> None:
    topology = infer_topology(load(series("kv", 2), "kv1:8080 kv2"), DeclaredPorts())
    assert [(node.clients, node.client_ports) for node in topology] == [(True, (8080,)), (False, (8080,))]


def test_a_stored_selection_leaves_the_port_to_the_client() -> None:
    project, declared = load(BALANCED), DeclaredPorts((90,))
    assert pin_selection(project, declared, infer_topology(project, declared)) == ["db1:clients", "db2:clients", "lb"]


def test_a_metrics_port_is_never_the_client_port() -> None:
    project = load(series("db", 1, command="s --metrics-addr :11", expose=[11]))
    assert "unknown" in format_topology(infer_topology(project, DeclaredPorts()), {})


def test_replicas_share_their_name_and_dependents_wait_for_all() -> None:
    project = load(
        {"db": {"image": "x", "scale": 2}, "off": {"image": "x", "scale": 0}}
        | series("init", 1, depends_on=["db", "off"])
    )
    assert {"db", "db-2", "app-db-2"} <= set(project.services["db-2"].aliases)
    assert list(project.services["init1"].depends_on) == ["db-1", "db-2"]


def at(address: str) -> dict[str, Any]:
    return {"image": "x", "networks": {"lan": {"ipv4_address": address}}}


LAN = {"lan": {"ipam": {"config": [{"subnet": "192.0.2.0/29"}]}}}


def test_other_services_cannot_take_a_static_address() -> None:
    subnet = load({"db1": at("192.0.2.6"), "db2": at("192.0.2.2"), "init": {"image": "y"}}, networks=LAN).subnet
    assert (str(subnet.network), subnet.gateway) == ("192.0.2.0/29", "192.0.2.1")
    assert subnet.addresses == {"db1": "192.0.2.6", "db2": "192.0.2.2", "init": "192.0.2.5"}


@pytest.mark.parametrize(
    ("services", "selection", "message"),
    [
        (BLOCKED | series("db", 1, depends_on=["logs"]), "", "'privileged'.*because db1 depends on it"),
        (BLOCKED | series("db", 1, environment={"TO": "logs:1"}), "", "'privileged'.*--services=-logs"),
        (BLOCKED | series("db", 1, environment={"TO": "logs:1"}), "db1", "Service logs"),
        (series("db", 2, privileged=True) | series("web", 2, "y"), "", "Service db1"),
        (TIERS, "front1 -front", "both selects"),
        (TIERS, "front1:99999", "not of the form"),
        (TIERS, "-fornt", "front"),
        (series("db", 1, scale=0), "", "no services to run"),
        (series("db", 1, scale=10**9), "", "the range is"),
        ({"db": {"image": "x", "scale": 2}, "db-1": {"image": "x"}}, "", "would have the name"),
        ({"db1": at("192.0.2.2"), "db2": at("198.51.100.2")}, "", "one subnet"),
        ({"db1": at("192.0.2.2"), "db2": at("192.0.2.2")}, "", "used twice"),
        ({"db1": at("192.0.2.x")}, "", "invalid"),
        (series("web", 6) | {"db1": at("192.0.2.2")}, "", "too small"),
    ],
)
def test_bad_input(services: dict[str, Any], selection: str, message: str) -> None:
    with pytest.raises(BadInput, match=message):
        load(services, selection, networks=LAN)


@pytest.mark.parametrize(
    ("dockerfile", "target", "expected"),
    [
        ("FROM x\nEXPOSE 8000\n", None, [8000]),
        ("\ufeffFROM x\r\n# EXPOSE 1\r\nexpose 53/udp \\\r\n 81/tcp $PORT 82", None, [81, 82]),
        ("FROM x AS build\nEXPOSE 1\nFROM y\nEXPOSE 2", None, [2]),
        ("FROM --platform=p x AS a\nEXPOSE 1\nFROM a AS B\nEXPOSE 2\nFROM y\nEXPOSE 3", "B", [1, 2]),
        (None, None, []),
    ],
)
def test_a_dockerfile_suggests_the_port(tmp_path, dockerfile, target, expected):
    if dockerfile:
        (tmp_path / "Dockerfile").write_bytes(dockerfile.encode())
    project = load({"web": {"build": {"context": str(tmp_path), "target": target}}})
    assert find_ports(project, "web").candidates == expected
    assert not expected or summary(project) == f"web/web:{expected[0]}?"


def test_the_services_of_an_application_have_their_own_roles_and_dependencies():
    image = {"build": {"context": "/src"}}
    services = {
        "shop": {**image, "command": "python3 -u shop.py", "environment": {"DB": "db:5432"}, "volumes": ["/src:/app"]},
        "mailer": {**image, "command": "python3 -u mailer.py", "depends_on": ["db"], "volumes": ["/spool"]},
        "db": {"image": "postgres"},
        "agent": {"image": "agent", "network_mode": "service:shop"},
    }
    topology = infer_topology(load(services, "shop:80 mailer db"), DeclaredPorts())
    assert [(node.role, node.calls, node.stateless, node.sidecars) for node in topology] == [
        ("shop", ("db",), True, ("agent",)),
        ("mailer", ("db",), False, ()),
        ("db", (), False, ()),
    ]


@pytest.mark.parametrize(("stores", "expected"), [(1, "db/db1 web/web:80?"), (2, "db/db1:5432 db/db2:5432 web/web")])
def test_clients_go_to_an_application_unless_its_store_is_a_cluster(tmp_path, stores, expected):
    (tmp_path / "Dockerfile").write_text("FROM x\nEXPOSE 80")
    web = {"build": {"context": str(tmp_path)}, "depends_on": ["db1"]}
    assert summary(load({"web": web, **series("db", stores, "postgres")})) == expected


FORWARDING = {"depends_on": ["central"], "ports": ["1883:1883"]}


@pytest.mark.parametrize(
    ("services", "selection", "roles"),
    [
        ({"edge": FORWARDING, "central": {}}, "", 2),
        ({"edge": {}, "central": {}}, "edge:1883 central", 2),
        ({"edge": FORWARDING, "central": {}}, "both=edge+central", 1),
        ({"edge": FORWARDING, "central": {}}, "edge:1883 central:1883", 1),
        ({"edge": FORWARDING, "central": {}, "third": {}}, "", 1),
        ({"edge": {}, "central": {"depends_on": ["edge"]}}, "edge:1883 central", 1),
        ({"edge": {}, "standby": {}}, "edge:1883 standby", 1),
        ({"mq1": {}, "mq2": {}}, "mq1:1883 mq2", 1),
    ],
)
def test_two_brokers_of_which_one_forwards_to_the_other_are_no_replicas(services, selection, roles):
    project = load({name: {"image": "eclipse-mosquitto", **keys} for name, keys in services.items()}, selection)
    assert len(set(project.roles.values())) == roles


PG = {"db": {"image": "postgres"}}
PUBLISHED_PG = {"db": {"image": "postgres", "ports": ["5432:5432"]}}
API = {"api": {"build": {"context": "."}, "ports": ["80:80"], "depends_on": ["db"]}}


@pytest.mark.parametrize(
    ("client", "services", "expected"),
    [
        (Postgres, PUBLISHED_PG | {"pool": {"image": "edoburu/pgbouncer", "ports": ["6432:5432"]}}, "pool:5432"),
        (Postgres, PG | API | {"pgbouncer": {"image": "x", "depends_on": ["db"]}}, "pgbouncer:6432?"),
        (Postgres, PG | {"lb": {"image": "haproxy", "ports": ["5000:5000", "7000:7000"]}}, "lb:5000?"),
        (Postgres, PG | {"lb": {"image": "haproxy", "ports": ["5432:5432", "5433:5433"]}}, "lb:5432?"),
        (Postgres, PG | {"lb": {"image": "haproxy", "ports": ["5432:5432"]}}, "lb:5432"),
        (Postgres, PG | {"lb": {"image": "haproxy", "ports": ["127.0.0.1::5000"]}}, "lb:5000?"),
        (Postgres, PG | {"lb": {"image": "haproxy", "ports": [{"target": 5000}]}}, "lb:5000?"),
        (Postgres, PG | API | {"lb": {"image": "haproxy", "ports": ["81:81"], "depends_on": ["api"]}}, "db:5432"),
        (Postgres, PG | {"lb": {"image": "nginx", "ports": ["80:80"]}, "ui": {"image": "dpage/pgadmin4"}}, "db:5432"),
        (Postgres, {"db": {"image": "postgres", "command": "postgres -c port=5555", "expose": [5555]}}, "db:5555"),
        (Postgres, {"db": {"image": "postgres", "environment": {"PGPORT": "5555"}}}, "db:5555?"),
        (Postgres, {"db": {"image": "patroni", "ports": ["8008:8008"]}}, "db:5432"),
        (Postgres, {"db": {"image": "x", "ports": ["8080:8080", "26257:26257"]}}, "db:26257"),
        (Postgres, {"db": {"image": "x", "ports": ["5555:5555"]}}, "db:5432?"),
        (type("Own", (Postgres,), {"client_ports": (5432,)}), {"db": {"image": "x", "expose": [26257]}}, "db:5432"),
        (
            MySQL,
            {"db": {"image": "mysql"}, "proxysql": {"image": "x", "ports": ["6032:6032", "6033:6033"]}},
            "proxysql:6033",
        ),
        (Redis, PG | {"pgbouncer": {"image": "x"}, "cache": {"image": "redis"}}, "cache:6379"),
        (Redis, {"r": {"image": "x", "command": "redis-server --port 7000"}}, "r:7000"),
        (Redis, {"r": {"image": "x", "environment": {"SENTINEL": "\nport 26379"}, "expose": [26379]}}, "r:6379"),
    ],
)
def test_a_ready_made_client_connects_where_an_application_would(client, services, expected):
    nodes = infer_topology(load(services), DeclaredPorts(client.client_ports, protocol=client.protocol_ports))
    [node] = [node for node in nodes if node.clients]
    assert f"{node.name}:{node.client_ports[0]}{'?' * ('port' in node.guessed)}" == expected


@pytest.mark.parametrize("selection", ["", "primary:clients replica:6379", "primary replica:6379"])
def test_each_replica_keeps_its_own_port(selection):
    commands = {
        "primary": "redis-server --port 7000",
        "replica": "sh -c 'redis-cli -h primary -p 7000 ping; redis-server'",
    }
    project = load({name: {"image": "x", "command": command} for name, command in commands.items()}, selection)
    nodes = infer_topology(project, DeclaredPorts(Redis.client_ports, protocol=Redis.protocol_ports))
    assert [node.client_ports[0] for node in nodes] == [7000, 6379]


@pytest.mark.parametrize(
    ("name", "command", "is_replica"),
    [
        ("copy", "sh -c 'pg_basebackup && exec postgres'", True),
        ("standby", "/start.sh", True),
        ("copy", "pg_dump", False),
    ],
)
def test_a_service_that_runs_the_same_server_is_a_node(name, command, is_replica):
    roles = load({"db": {"image": "postgres"}, name: {"image": "postgres", "command": command}}).roles
    assert (roles.get(name) == roles["db"]) == is_replica
