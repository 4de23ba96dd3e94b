"""Three alike services are extended to five, and any others are left alone."""

import pytest
import yaml

from raftstorm.harness.cli.five_nodes import with_five_nodes

NODES = ["kv1", "kv2", "kv3"]


def extend(service, **rest):
    text = yaml.safe_dump({"services": {f"kv{n}": service(n) for n in (1, 2, 3)}, **rest})
    extended = with_five_nodes(text, NODES)
    return extended and yaml.safe_load(extended)


def test_numbers_lists_and_volumes_are_continued():
    def service(n, peers="kv1:7000,kv2:7000,kv3:7000"):
        return {
            "command": f"serve --id {n} --peers={peers} --timeout ${{MS:-300}}",
            "ports": [f"{8000 + 10 * n}:80"],
            "environment": {"ID": n},
            "volumes": [f"data{n}:/data", "./conf:/conf"],
        }

    extended = extend(service, volumes=dict.fromkeys(["data1", "data2", "data3"]))
    peers = "kv1:7000,kv2:7000,kv3:7000,kv4:7000,kv5:7000"
    assert extended["services"] == {f"kv{n}": service(n, peers) for n in range(1, 6)}
    assert list(extended["volumes"]) == [f"data{n}" for n in range(1, 6)]


@pytest.mark.parametrize(
    "service",
    [
        lambda n: {"command": "serve --config /peers.conf"},
        lambda n: {"command": f"serve kv1,kv2,kv3 {'--bootstrap' * (n == 1)}"},
        lambda n: {"command": "serve " + ",".join(node for node in NODES if node != f"kv{n}")},
        lambda n: {"command": ["serve", "--peer", "kv1", "--peer", "kv2", "--peer", "kv3"]},
        lambda n: {"command": "serve --peer kv1 --peer kv2 --peer kv3"},
        lambda n: {"command": f"serve kv1,kv2,kv3 --weight {n * n}"},
    ],
)
def test_services_that_cannot_be_continued_get_no_file(service):
    assert extend(service) is None
