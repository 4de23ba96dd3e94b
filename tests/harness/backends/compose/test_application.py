"""What is inferred from an application's compose file, and what `init` writes for it."""

from __future__ import annotations

import json
import runpy
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from raftstorm.harness.backends.compose.topology import infer_topology
from raftstorm.harness.nightly.config import read_config
from raftstorm.harness.options.loading import load_file
from raftstorm.harness.plugins.node.layout import DeclaredPorts
from raftstorm.harness.run.planning import read_plan
from tests.command import command
from tests.harness.backends.compose.test_topology import load, series, summary

DB, REDIS = {"db": {"image": "postgres:16"}}, {"redis": {"image": "redis:7"}}


def service(*needed, port=None, image="shop/app", **keys):
    return {"image": image, "depends_on": list(needed), **({"ports": [f"{port}:{port}"]} if port else {}), **keys}


CASES = {
    "the database publishes a port too": (
        {"shop": service("db", port=80), "db": service(port=5432, image="postgres")},
        "db/db shop/shop:80?",
    ),
    "a worker has the same image and no port": (
        {"web": service("redis", port=80), "jobs": service("redis", "web", environment={"MODE": "jobs"}), **REDIS},
        "jobs/jobs redis/redis web/web:80",
    ),
    "names suggest tools, jobs, tiers and stores": (
        {
            "express-dashboard": service("config-db", port=80, image="shop/front"),
            "celerybeat": service("config-db"),
            "setup-initiator": service("config-db", restart="always"),
            "payment-gateway": service(expose=[90], image="shop/stub"),
            "config-db": service(image="postgres"),
        },
        "celerybeat/celerybeat config-db/config-db express-dashboard/express-dashboard:80 "
        "payment-gateway/payment-gateway setup-initiator/setup-initiator",
    ),
    "a consumer is named after its broker": (
        {"kafka-api": service("broker", port=80, image="shop/kafka-api"), "broker": service(image="bitnami/kafka")},
        "broker/broker kafka-api/kafka-api:80?",
    ),
    "stores do not know each other": (
        {"api": service("orders", "bills", port=80), "orders": DB["db"], "bills": DB["db"]},
        "api/api:80? bills/bills orders/orders",
    ),
    "a proxy is in front of replicas": (
        {"lb": service("web1", "web2", port=80, image="nginx"), **series("web", 2, depends_on=["db"]), **DB},
        "db/db lb/lb:80 web/web1 web/web2",
    ),
    "a page calls the API from the browser": (
        {
            "site": service("api", port=80, environment={"API": "http://localhost:81"}),
            "api": service("db", port=81),
            **DB,
        },
        "api/api:81? db/db site/site",
    ),
    "a gateway calls services that publish ports too": (
        {"edge": service("cart", "pay", port=80), "cart": service("db", port=81), "pay": service("db", port=82), **DB},
        "cart/cart db/db edge/edge:80? pay/pay",
    ),
    "tools and jobs get no faults": (
        {
            "api": service("db", "mail", port=80),
            "mail": service(port=25, image="mailhog/mailhog"),
            "schema": service("db", command="alembic upgrade head"),
            "tasks": service("db", port=5555, command="celery flower"),
            "viewer": service("db", port=81, image="adminer"),
            **DB,
        },
        "api/api:80? db/db mail/mail",
    ),
    "several services use a replicated broker": (
        {"api": service("db", "k1", port=80), "mailer": service("k1", command="mail"), **series("k", 2, "kafka"), **DB},
        "api/api:80 db/db kafka/k1 kafka/k2 mailer/mailer",
    ),
    "only the override file would publish a port": (
        {
            "site": service("db", "redis", environment={"CACHE_HOST": "redis", "CACHE_PORT": 6379, "PORT": 80}),
            "tasks": service("site", command="work"),
            **DB,
            **REDIS,
        },
        "db/db redis/redis site/site:80? tasks/tasks",
    ),
    "a gateway finds its services through a registry": (
        {
            "api-gateway": service("registry", port=80),
            "orders": service("registry", "db", port=81),
            "registry": service(port=82),
            "charts": {"build": {"context": "/", "dockerfile_inline": "FROM grafana/grafana"}, "ports": ["83:83"]},
            **DB,
        },
        "api-gateway/api-gateway:80? db/db orders/orders registry/registry",
    ),
    "a cluster has a sample client": (
        {"demo": service("r1", port=80), **series("r", 2, "redis")},
        "demo/demo redis/r1:6379 redis/r2:6379",
    ),
}


@pytest.mark.parametrize(("services", "expected"), CASES.values(), ids=CASES)
def test_structure_decides(services, expected):
    assert summary(load(services)) == expected


def test_a_declared_port_selects_the_store():
    assert summary(load({"shop": service("db", port=80), **DB}), (5432,)) == "db/db:5432? shop/shop"


def test_a_service_that_may_be_a_job_or_a_tool_is_a_guess():
    services = {"api": service("db", port=80), "worker": service("db", restart="always"), **DB}
    services |= {"fill": service("db", command="fill"), "browser": service("db", port=81, image="other/browser")}
    services["holder"] = service(image="postgres", command="true")
    topology = infer_topology(load(services), DeclaredPorts())
    assert [node.name for node in topology if "faults" in node.guessed] == ["browser", "fill", "holder"]


class Orders(BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.orders.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.respond({})

    def do_GET(self):
        self.respond([order for order in self.server.orders if self.path.endswith(f"={order['customer']}")])

    def respond(self, value):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())


@pytest.mark.processes
@pytest.mark.usefixtures("compose_installed")
def test_init_writes_a_test_for_an_application(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    services = {"api": service("db", expose=[80], deploy={"replicas": 2}), **DB}
    Path("compose.yml").write_text(json.dumps({"services": services}))
    Path("compose.override.yml").write_text(json.dumps({"services": {"worker": service("db", command="work")}}))
    assert command("init", "--compose", "compose.yml") == 0
    assert 'services = ["api:80", "db", "worker"]' in Path("raftstorm.toml").read_text()
    for experiment in (
        read_plan(load_file("raftstorm.toml")).experiment,
        read_config("night.toml").cells[0].experiment,
    ):
        assert experiment.services == ("api-1:80", "api-2:80", "db", "worker")
        assert experiment.compose_override == ("compose.override.yml",)

    with HTTPServer(("127.0.0.1", 0), Orders) as server:
        server.orders = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        client = object.__new__(runpy.run_path("system.py")["MyApplication"])
        (client.host, client.port), client.timeout = server.server_address, 30
        client.connect()
        for key, element in [("a", 1), ("b", 2), ("a", 3)]:
            client.set_add(key, element)
        assert client.set_read("a") == [1, 3]
        server.shutdown()
