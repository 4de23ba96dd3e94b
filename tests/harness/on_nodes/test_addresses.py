import socket

import psutil

from raftstorm.harness.on_nodes.addresses import list_addresses


def test_it_lists_what_psutil_does_except_for_loopback():
    expected = {
        (each.address.partition("%")[0], interface.partition(":")[0])
        for interface, addresses in psutil.net_if_addrs().items()
        for each in addresses
        if each.family in (socket.AF_INET, socket.AF_INET6) and not interface.startswith(("lo", "veth", "br-"))
    }
    listed = set(list_addresses())
    assert expected <= listed  # other tests create and remove Docker's interfaces
    assert ("127.0.0.1", "lo") not in listed
