"""Availability and isolation of faulty disks on the local backend."""

from __future__ import annotations

import asyncio
import os
from uuid import uuid4

import pytest

from raftstorm.harness.backends.local import faulty_disk
from raftstorm.harness.backends.local.cluster import LocalCluster
from raftstorm.harness.errors import BadInput
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.shell.disk_faults import request_disk


def test_missing_support_is_reported_up_front(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(faulty_disk, "unavailable_reason", lambda: "only root can mount their disks")
    with pytest.raises(
        BadInput, match=r"^--cluster local cannot do power faults here: only root can mount their disks"
    ):
        read_plan({"cluster": "local", "nemesis": "power"})
    damaged = read_plan({"cluster": "local", "nemesis": "disk"})
    assert (tuple(damaged.kinds), damaged.faulty_disks) == (("disk",), False)
    monkeypatch.setattr(faulty_disk, "unavailable_reason", lambda: None)
    assert read_plan({"cluster": "local", "nemesis": "disk"}).faulty_disks
    assert not read_plan({"cluster": "local", "nemesis": "kill"}).faulty_disks


def test_unsupported_reasons(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert faulty_disk.unavailable_reason.__wrapped__() == "only root can mount their disks"
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(faulty_disk, "DEVICE", "/dev/null/fuse")
    assert str(faulty_disk.unavailable_reason.__wrapped__()).startswith("there is no /dev/null/fuse on this machine")


@pytest.mark.processes
@pytest.mark.skipif(
    faulty_disk.unavailable_reason() is not None,
    reason=f"no disks that can fail here: {faulty_disk.unavailable_reason()}",
)
def test_disk_is_visible_only_to_its_node() -> None:
    async def main() -> None:
        cluster = LocalCluster(f"test-{uuid4().hex[:8]}", ["n1", "n2"], faulty_disks=True)
        try:
            await cluster.up()
            one, other = cluster.nodes
            await one.control.run(f"echo kept > {one.layout.data}/file && sync {one.layout.data}/file")
            await one.control.run(f"echo lost >> {one.layout.data}/file")
            assert (await other.control.run(f"ls {one.layout.data}")).stdout == ""
            assert await one.control.read_file(f"{one.layout.data}/file") == b"kept\nlost\n"
            await one.control.write_file(f"{one.layout.data}/uploaded", b"new")
            assert (await one.control.run(f"cat {one.layout.data}/uploaded")).stdout == "new"
            assert not os.listdir(one.layout.data)
            assert cluster.shell_command(one).startswith("nsenter --mount=/proc/")
            [status] = await request_disk(one, {"do": "status"})
            assert status["syncs"] == 1
        finally:
            await cluster.down()

    asyncio.run(main())
