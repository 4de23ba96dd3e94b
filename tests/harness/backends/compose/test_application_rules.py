"""Each rule for reading an application's compose file, on the smallest file that needs it."""

import pytest

from raftstorm.harness.backends.compose.application import Stack
from raftstorm.harness.backends.compose.roles import UNREFERENCED
from tests.harness.backends.compose.test_application import DB, REDIS, service
from tests.harness.backends.compose.test_topology import load, series

API = {"api": service("db", port=80), **DB}
BUILD = {"context": "/", "dockerfile_inline": "FROM scratch"}
BROKERS = series("k", 2, "kafka")


def stack_of(services):
    return Stack(load(services).services)


def cases(names, table):
    return pytest.mark.parametrize(names, table.values(), ids=list(table))


@cases(
    "definition, is_store",
    {
        "a database's exporter": (service(image="postgres-exporter"), False),
        "a database proxy": (service("db", image="pgbouncer"), True),
        "a database proxy without a database": (service(image="pgbouncer"), False),
        "a web proxy": (service("db", image="nginx"), False),
        "only named after its server": (service("db", image="postgres-reader"), False),
        "with its server's port": (service("db", image="postgres-reader", port=5432), True),
        "with its server's image": (service("db", image="postgres"), True),
    },
)
def test_stores(definition, is_store):
    assert ("it" in stack_of({"it": definition, **DB}).stores) is is_store


@cases(
    "services, outsiders",
    {
        "a job's name": ({"setup": service("db")}, {"setup": "a job (guess)"}),
        "a job's name with a port": ({"setup": service("db", port=81)}, {}),
        "a store's client": ({"it": service("db", image="postgres", command="psql")}, {"it": "a job (guess)"}),
        "a store's replica": ({"it": service("db", image="postgres")}, {}),
        "a needed store": ({"it": service("db", image="postgres", command="follow"), "api": service("it")}, {}),
        "the vendor's dashboard": ({"it": service(image="shop/admin-ui")}, {"it": "a tool (guess)"}),
        "the vendor's dashboard with a store": ({"it": service("db", image="shop/admin-ui")}, {}),
        "unrelated": ({"it": service(image="x")}, {"it": UNREFERENCED}),
        "with a port": ({"it": service(image="x", port=81)}, {}),
        "needed by a program": ({"it": service(image="x"), "api": service("it")}, {}),
        "built by the file": ({"it": {"build": BUILD}}, {}),
        "with another program's image": ({"it": service(image="x"), "api": service("db", image="x")}, {}),
    },
)
def test_outsiders(services, outsiders):
    assert stack_of(API | services).outsiders(unsupported=()) == outsiders


@cases(
    "services, is_left_out",
    {
        "unrelated": ({"it": service(image="x", port=81)}, True),
        "a proxy": ({"it": service("api", image="nginx", port=81)}, True),
        "nothing can call it": ({"it": service("db")}, True),
        "with a port": ({"it": service("db", port=81)}, False),
        "with a port in its Dockerfile": ({"it": {"build": BUILD | {"dockerfile_inline": "FROM x\nEXPOSE 81"}}}, False),
        "needed by a program": ({"it": service("db"), "api": service("it")}, False),
    },
)
def test_a_program_that_cannot_run_is_left_out_on_less_evidence(services, is_left_out):
    assert ("it" in stack_of(API | services).outsiders(unsupported=["it"])) is is_left_out


@cases(
    "services, is_application",
    {
        "a store behind a proxy": ({"lb": service("db", image="nginx"), **DB}, False),
        "a store with a sidecar": ({"it": service("db", network_mode="service:db"), **DB}, False),
        "nothing is published": ({"it": service(), **DB}, False),
        "the program is built": ({"it": {"build": BUILD}, **DB}, True),
        "only the program is published": ({"it": service(port=80), **DB}, True),
        "the store is published too": ({"it": service(port=80), "db": service(image="postgres", port=5432)}, False),
        "a cluster with one program": (API | BROKERS, False),
        "a cluster with no other database": ({"api": service("k1"), "mail": service("k1"), **BROKERS}, False),
        "a part that only clusters have": (API | {"kv": service(image="tikv")}, False),
        "replicas without a database": (series("web", 2, depends_on=["etcd"]) | {"etcd": service(image="etcd")}, False),
        "one program without a database": ({"web": service("etcd"), "etcd": service(image="etcd")}, True),
        "replicated proxies": ({"web": {"build": BUILD}, **series("lb", 2, "nginx")}, True),
        "one replica joins another": ({"web1": service("db"), "web2": service("web1"), **DB}, False),
        "peers name each other": ({"red": service("blue"), "blue": service(environment={"PEER": "red"}), **DB}, False),
        "no store and no build": ({"web": service("pay"), "pay": service(image="x")}, False),
        "no store and one image": ({"web": {"build": BUILD}, "pay": {"build": BUILD, "command": "pay"}}, False),
    },
)
def test_application_or_cluster(services, is_application):
    assert stack_of(services).is_application() is is_application


STORES = {"red": REDIS["redis"], "blue": REDIS["redis"]}


@cases(
    "services, are_replicas",
    {
        "different images": ({"web1": service(), "web2": service(image="x")}, False),
        "different commands": ({"web1": service(), "web2": service(command="work")}, False),
        "a store and a program": ({"db1": DB["db"], "db2": service()}, False),
        "a program and a store": ({"db1": service(), "db2": DB["db"]}, False),
        "the first store needs the second": (STORES | {"red": service("blue", image="redis")}, True),
        "the second store needs the first": (STORES | {"blue": service("red", image="redis")}, True),
        "different stores": (STORES | {"blue": service("red", image="postgres")}, False),
        "one setting lists both": (STORES | {"api": service(environment={"A": "red:1,blue:1"})}, True),
        "each has its own setting": (STORES | {"api": service(environment={"A": "red:1", "B": "blue:1"})}, False),
    },
)
def test_replicas(services, are_replicas):
    assert any(len(members) == 2 for members in stack_of(services).roles().values()) is are_replicas


@cases(
    "services, belongs",
    {
        "a store with its default command": ({"it": service(image="redis")}, True),
        "a store with a command and a port": ({"it": service(image="redis", command="run", port=81)}, True),
        "own code that is called": ({"it": service(), "api": service("it")}, True),
        "other code that is called": ({"it": service(image="x"), "api": service("it", build=BUILD)}, False),
        "other code that calls on": ({"it": service("db", image="x"), "api": service("it", build=BUILD)}, True),
        "own code without a store or a caller": ({"it": service(port=81)}, False),
    },
)
def test_what_surely_belongs_to_the_application(services, belongs):
    assert stack_of(API | services).surely_belongs("it") is belongs


@cases(
    "services, expected",
    {
        "no program": ({}, None),
        "a frontend only serves pages": (API | {"frontend": service("api", port=81)}, ("api", False)),
        "a frontend uses a store": (API | {"frontend": service("api", "db", port=81)}, ("frontend", False)),
        "a frontend is a proxy": (API | {"frontend": service("api", port=81, image="nginx")}, ("frontend", False)),
        "a frontend has no API": ({"frontend": service("stub", port=80), "stub": service(port=81)}, ("frontend", True)),
        "a program calls nothing": ({"work": service("db"), "api": service(port=80)}, ("api", True)),
        "a published port counts most": ({"inner": service("db", expose=[81]), "api": service(port=80)}, ("api", True)),
        "a port outweighs a command": (
            {"api": service("db", port=80, command="serve"), "docs": service(port=81)},
            ("api", False),
        ),
        "a gateway is called": (
            {"api": service("gateway", port=80), "gateway": service("db", port=81)},
            ("api", False),
        ),
        "a gateway calls nothing": (API | {"gateway": service(port=81)}, ("api", False)),
    },
)
def test_the_service_that_clients_call_and_whether_that_is_certain(services, expected):
    assert stack_of(DB | services).client_service(DB | services) == expected
