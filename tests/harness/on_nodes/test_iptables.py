"""The resident iptables-restore, with both back ends, in a container without a network."""

import subprocess

import pytest

from raftstorm.harness.backends.docker.engine import RUN_LABEL
from raftstorm.harness.on_nodes import iptables
from raftstorm.harness.on_nodes.archive import script

CHECKS = """
import socket, subprocess, sys

def send(family, host):
    with socket.socket(family, socket.SOCK_DGRAM) as sender:
        sender.sendto(b"x", (host, 9))

for program, family, host in (("iptables", socket.AF_INET, "127.0.0.1"), ("ip6tables", socket.AF_INET6, "::1")):
    for suffix in ("", "-restore"):
        os.symlink(f"/usr/sbin/xtables-{sys.argv[1]}-multi", f"/usr/local/sbin/{program}{suffix}")
    if sys.argv[2] == "once":
        _RESTORES[program]._stays_open = False
    chain = Chain(program, "filter", "ours", ["INPUT"], ["-p tcp -j RETURN", "-p tcp -j DROP", "-p udp -j DROP"])
    subprocess.run([program, "-N", "theirs"], check=True)
    set_chains([chain])
    set_chains([chain])
    for sent in (1, 2):
        send(family, host)
        assert count_packets([chain]) == [[0, sent]]
    assert _RESTORES[program]._stays_open == (sys.argv[2] == "resident")
    try:
        set_chains([chain._replace(rules=["--no-such-option"])])
    except OSError as error:
        assert "no-such-option" in str(error), error
    else:
        raise AssertionError("the rule was accepted")
    assert count_packets([chain]) == [[0, 2]]
    subprocess.run([program, "-D", "INPUT", "-j", "ours"], check=True)
    assert count_packets([chain]) == [[]]
    assert list_chains([program], "filter") == ["ours", "theirs"]
    assert remove_chains([chain]) == remove_chains([chain]) == ["theirs"]
    assert count_packets([chain]) == [[]]
"""


@pytest.mark.docker
@pytest.mark.parametrize(("back_end", "mode"), [("nft", "resident"), ("legacy", "resident"), ("nft", "once")])
def test_chains_are_set_counted_and_removed(node_image, back_end, mode):
    container = ["docker", "run", "--rm", "--network=none", "--cap-add=NET_ADMIN", f"--label={RUN_LABEL}=test-iptables"]
    container.append("--sysctl=net.ipv6.conf.lo.disable_ipv6=0")
    program = ["python3", "-c", script(iptables) + CHECKS, back_end, mode]
    result = subprocess.run([*container, node_image, *program], capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
