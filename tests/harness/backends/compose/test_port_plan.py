"""A client port that is only UDP is refused by name."""

import pytest

from raftstorm.harness.backends.compose.port_plan import PortPlan
from raftstorm.harness.backends.compose.topology import infer_topology
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.layout import DeclaredPorts
from tests.harness.backends.compose.test_topology import load


def main_port(ports, client_ports):
    project, declared = load({"db": {"image": "x", "ports": ports}}), DeclaredPorts(client_ports)
    return PortPlan(project, infer_topology(project, declared), {"db": {"Config": {}}}, declared, can_probe=True).main[
        "db"
    ]


@pytest.mark.parametrize(("ports", "declared"), [(["53/udp"], ()), (["53/udp"], (53,)), (["80", "1:53/udp"], (53,))])
def test_udp_client_port_is_refused(ports, declared):
    with pytest.raises(BadInput, match="53/udp of service db"):
        main_port(ports, declared)


@pytest.mark.parametrize("ports", [["53/udp", "53"], ["7946/udp", "53"]])
def test_other_udp_ports_are_accepted(ports):
    assert main_port(ports, ()) == 53
