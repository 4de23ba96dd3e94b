"""NFQUEUE messages, as defined in linux/netfilter/nfnetlink_queue.h."""

from __future__ import annotations

import os
import shutil
import struct
import subprocess
import sys

import pytest

from raftstorm.harness.on_nodes.packets import nfqueue
from tests.paths import ROOT


def test_packet_parsing_skips_other_attributes() -> None:
    attributes = (
        nfqueue.attribute(1, struct.pack(">IHB", 258, 0x0800, 0)),
        nfqueue.attribute(9, b"hardware address"),
        nfqueue.attribute(10, b"E packet"),
    )
    packet = nfqueue.message(0x0300, 0, 7707, b"".join(attributes))
    error = struct.pack("=IHHII", 20, 2, 0, 1, 0) + struct.pack("=i", 0)
    assert list(nfqueue.packets(error + packet + packet)) == [nfqueue.Packet(258, b"E packet")] * 2
    assert [kind for kind, _ in nfqueue.parts(error + packet)] == [2, 0x0300]


@pytest.mark.parametrize(
    ("accept", "data", "tail"),
    [
        (False, None, "0c000200" "00000000" "00000102"),
        (True, None, "0c000200" "00000001" "00000102"),
        (True, b"abcde", "0c000200" "00000001" "00000102" "09000a00" "6162636465" "000000"),
    ],
)  # fmt: skip
def test_verdicts(accept: bool, data: bytes | None, tail: str) -> None:
    output = nfqueue.verdict(7707, 258, accept=accept, data=data)
    length, kind, flags, _, _ = struct.unpack_from("=IHHII", output)
    assert (length, kind, flags) == (len(output), 0x0301, 1)
    assert output[16:20] == bytes([0, 0]) + (7707).to_bytes(2, "big")
    assert output[20:] == bytes.fromhex(tail)


def test_configuration_order() -> None:
    bodies = [request[20:] for request in nfqueue.configuration(7707)]
    assert bodies[0] == bytes.fromhex("0800010001000002")
    assert bodies[2] == bytes.fromhex("090002000000ffff02000000")


@pytest.mark.processes
def test_a_queue_in_a_user_namespace() -> None:
    """Nodes of a rootless engine must work without the privileged socket options."""
    inside = ["unshare", "--user", "--map-root-user", "--net"]
    if (
        shutil.which(inside[0]) is None
        or subprocess.run([*inside, "true"], capture_output=True, check=False).returncode
    ):
        pytest.skip("this user cannot make a user namespace here")
    make = "from raftstorm.harness.on_nodes.packets.nfqueue import Queue; print(Queue().fileno() > 0)"
    path = {"PYTHONPATH": str(ROOT)}
    created = subprocess.run(
        [*inside, sys.executable, "-c", make], capture_output=True, text=True, check=False, env={**os.environ, **path}
    )
    if "Protocol not supported" in created.stderr:
        pytest.skip("this kernel has no queue for packets (nfnetlink_queue)")
    assert (created.stdout, created.stderr) == ("True\n", "")
