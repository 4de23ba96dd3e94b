"""Runs in which the proxy n1 stands before the primary n2 and its replica n3."""

from dataclasses import replace

import pytest

from tests import virtual_time
from tests.harness.systems.custom.fake_file import QUIET, RUN, verdict_of, write_fake

pytestmark = pytest.mark.virtual_time
PROXIED = """
from msgspec.structs import replace
from raftstorm.client import Status
writes, data = [], {{}}
class Store(Store):
    client_ports = protocol_ports = (7000,)
    not_promised, recovery_timeout_s = ["durability"], 5
    def read(self, key):
        return data.get(key)
    def write(self, key, value):
        data[key] = value
        writes.append(key)
    def status(self):
        if self.node.name == "n3":
            return Status(role="replica", applied=len(writes[:{last}]))
        return Status(role="leader", applied=len(writes))
System.assign_roles = lambda self, nodes: [
    replace(nodes[0], role="lb", proxy=True, clients={proxied}), *(replace(n, clients=not {proxied}) for n in nodes[1:])
]
"""


def run(monkeypatch, *, last=None, proxied=True):
    class Cluster(virtual_time._FakeCluster):
        def __init__(self, names):
            super().__init__(names)
            for number, node in enumerate(self.nodes):
                layout = replace(node.layout, supporting_ports=(7000,) if bool(number) == proxied else None)
                self.nodes[number] = replace(node, layout=layout, proxy=not number)

    monkeypatch.setattr(virtual_time, "_FakeCluster", Cluster)
    write_fake(PROXIED.format(last=last, proxied=proxied))
    return verdict_of(*RUN, *QUIET, "--nodes=3")[1]


@pytest.mark.parametrize(("last", "outcome", "stalled"), [(None, "held", []), (20, "violated", ["n3"])])
def test_replication_is_checked_behind_a_proxy(monkeypatch, last, outcome, stalled):
    verdict = run(monkeypatch, last=last)
    assert [each["outcome"] for each in verdict["promises"] if each["name"] == "replication"] == [outcome]
    assert [each["details"]["node"] for each in verdict["anomalies"]] == stalled
    assert not verdict.get("remark")


def test_a_bypassed_proxy_is_named(monkeypatch):
    assert run(monkeypatch, proxied=False)["remark"] == "The clients were not sent through n1."
