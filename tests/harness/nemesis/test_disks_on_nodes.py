"""Power and disk faults on real nodes: their evidence, the server's reaction, and healing.

Most checks use local processes. Containers have the same FUSE disk but are several times slower, so only a few run
there.
"""

from __future__ import annotations

import asyncio
import json
import re
import shlex
from collections.abc import Callable, Iterator
from itertools import cycle, product
from random import Random
from typing import Any
from uuid import uuid4

import pytest

from raftstorm.harness.backends.docker.cluster import DockerCluster
from raftstorm.harness.backends.local import faulty_disk
from raftstorm.harness.backends.selection import load_backend
from raftstorm.harness.errors import ControlError
from raftstorm.harness.nemesis.disk import FaultyDisks
from raftstorm.harness.nemesis.node_replacement import FAULT as REPLACE
from raftstorm.harness.nemesis.power import FAULT as POWER
from raftstorm.harness.nemesis.power import Outage
from raftstorm.harness.nemesis.variant_subset import VariantSubset
from raftstorm.harness.plugins.node.capabilities import Corruption, DiskFailure, FileKind
from raftstorm.harness.shell.disk_faults import POWER_ON, request_disk
from raftstorm.harness.shell.execution import run
from raftstorm.harness.systems.raft.system import config_path
from tests.end_to_end.conformance.checks import every_variant, offers
from tests.end_to_end.conformance.sites import FAULT, NAMES, Check, Site, on_one, on_one_local, verified

pytestmark = pytest.mark.processes

UNAVAILABLE_REASON = faulty_disk.unavailable_reason()
needs_faulty_disks = pytest.mark.skipif(
    UNAVAILABLE_REASON is not None, reason=f"no disks that can fail: {UNAVAILABLE_REASON}"
)

CORRUPT, DISK_FAILED = "cannot start from corrupt data", "disk failure, exiting"
THREE = NAMES[:3]
SMALL_FILES: dict[str, Any] = {"segment_bytes": 2 << 10, "snapshot_every_entries": 60, "trailing_entries": 10}


async def leader(site: Site) -> str:
    while (found := site.view.leader) is None:
        await site.wait_leader()
    return found


async def gone(site: Site, name: str) -> None:
    node = site.node(name)
    async with asyncio.timeout(20):
        while await site.system.pid(node) is not None:  # noqa: ASYNC110
            await asyncio.sleep(0.05)


async def log_of(site: Site, name: str) -> str:
    return await site.shell(name, f"cat {shlex.quote(site.node(name).layout.logs)}/node.log")


OUTAGES = ("one", "followers", "all", "at-work-leader", "at-work-majority", "torn-leader", "torn-minority")
"""A sample of each shape. tests/end_to_end/conformance covers all variants."""


@pytest.fixture(scope="module")
def on_site() -> Iterator[Callable[[Check], None]]:
    with on_one_local(SMALL_FILES, names=THREE) as do:
        yield do


@needs_faulty_disks
def test_all_capabilities_work_with_faulty_disks(on_site: Callable[[Check], None]) -> None:
    on_site(offers(load_backend("local").capabilities))


@needs_faulty_disks
def test_replacing_a_node_with_a_faulty_disk(on_site: Callable[[Check], None]) -> None:
    on_site(every_variant(VariantSubset(REPLACE, ("one",))))


@needs_faulty_disks
def test_power(on_site: Callable[[Check], None]) -> None:
    on_site(power)


HANG_UP = """
import socket
for _ in range(5):
    with socket.socket(socket.AF_UNIX) as line:
        line.connect("disk.sock")
"""
ASK = """
import json, os, signal, socket, sys, threading, time
def ask(**command):
    with socket.socket(socket.AF_UNIX) as line:
        line.connect("disk.sock")
        line.sendall(json.dumps(command).encode() + b"\\n")
        assert "error" not in json.loads(line.makefile().read())
"""
CUT_STOPPED_WRITERS = f"""{ASK}
def write(name):
    while True:
        with open(os.path.join(sys.argv[1], str(name)), "w") as file:
            file.write("x")
for seed in range(60):
    if not (pid := os.fork()):
        for name in range(6):
            threading.Thread(target=write, args=[name]).start()
        signal.pause()
    time.sleep(0.02)
    os.kill(pid, signal.SIGSTOP)
    ask(do="cut", pid=pid, seed=seed, after=None, tear=False, within_s=1)
    os.waitpid(pid, 0)
    ask(do="power")
"""
CUT_AT_SYNCS = f"""{ASK}
path, contents = os.path.join(sys.argv[1], "0"), []
open(path, "wb").close()
os.fsync(os.open(sys.argv[1], os.O_RDONLY))
for seed in range(30):
    if not (pid := os.fork()):
        with open(path, "wb", buffering=0) as file:
            file.write(b"x" * 100)
            while True:  # until a sync is held with a whole new content unsynced
                os.fsync(file.fileno())
                file.truncate(file.seek(0))
                file.write(b"x" * 100)
    ask(do="watch", call="sync", path="0", among=[], not_among=[], skip=1, hold=True, stop_file="none",
        pid_file="none", within_s=20)
    ask(do="cut", pid=pid, seed=seed, after=None, tear=False, within_s=1)
    os.waitpid(pid, 0)
    ask(do="power")
    with open(path, "rb") as file:
        contents.append(file.read())
torn = [each for each in contents if each not in (b"", b"x" * 100)]
assert 15 <= len(torn) and b"x" * 100 in contents, contents
assert set(torn) == {{bytes(100)}}, contents  # a short append cannot end early
"""


@needs_faulty_disks
@pytest.mark.parametrize(
    "program",
    [
        pytest.param(HANG_UP, id="a client hangs up"),
        pytest.param(CUT_AT_SYNCS, id="a power failure at a held sync often tears the write"),
        pytest.param(CUT_STOPPED_WRITERS, id="requests are withdrawn", marks=pytest.mark.slow),
    ],
)
def test_programs_that_use_the_disk_directly(on_site: Callable[[Check], None], program: str) -> None:
    async def check(site: Site) -> None:
        node, outage = site.node(THREE[0]), Outage(THREE[:1])
        await outage.begin(FAULT, site.capabilities)  # the server must not write meanwhile
        await request_disk(node, POWER_ON)
        python = shlex.join([node.layout.python, "-SIc", program, node.layout.data])
        command = f"cd {shlex.quote(node.layout.state)} && {python}"
        await run(node, f"{command} && rm -f {shlex.quote(node.layout.data)}/[0-5]", timeout_s=120)
        assert (await outage.end(FAULT, site.capabilities)).effective

    on_site(check)


async def power(site: Site) -> None:
    async with site.work():
        for number, variant in enumerate(OUTAGES):
            await leader(site)
            outage = POWER.plan(variant, site.view, Random(number))
            begun, ended = await site.begin_and_end(outage)
            for name in outage.targets:
                assert begun.details[name]["state"] == "gone"
                assert ended.details[name]["pid"] != begun.details[name]["pid"]
                if outage.torn:
                    assert begun.details[name]["lost_bytes"] > 0
                    assert any(file["kept_bytes"] or file["left_zeros"] for file in begun.details[name]["files"])
        await site.verify()
        # Data is lost only if the power fails during a sync.
        async with asyncio.timeout(120):
            for effects in cycle((1, 2, 3, 4)):
                if await unsynced_bytes_lost(site, effects) > 0:
                    break
    await site.verify()
    for name in site.names:
        assert "CRITICAL" not in await log_of(site, name)


async def unsynced_bytes_lost(site: Site, effects: int) -> int:
    """Cut the leader's power after some operations on a slow disk, and return the number of unsynced bytes lost."""
    first = await leader(site)
    verified(await FaultyDisks((first,), "slow", 0.5).begin(FAULT, site.capabilities))
    outage = Outage((first,), after_effects=effects)
    lost = verified(await outage.begin("f2", site.capabilities)).details[first]
    assert lost["at_work"]
    verified(await outage.end("f2", site.capabilities))
    verified(await FaultyDisks((first,), "slow", 0.5).end(FAULT, site.capabilities))
    return int(lost["lost_bytes"] + lost["kept_bytes"])


@needs_faulty_disks
def test_disks(on_site: Callable[[Check], None]) -> None:
    on_site(disks)


async def disks(site: Site) -> None:
    async with site.work():
        await slow(site)
        for failure in (DiskFailure.FULL, DiskFailure.WRITES, DiskFailure.SYNCS):
            await failing(site, failure)
        await unreadable(site)
        for corruption, file in product(Corruption, FileKind):
            await corrupted(site, corruption, file)
        await site.verify()
    await disk_process_dies(site)


async def slow(site: Site) -> None:
    damage = FaultyDisks((await leader(site),), "slow", 0.4)
    [name] = damage.targets
    begun = verified(await damage.begin(FAULT, site.capabilities)).details[name]
    assert begun["probe"]["sync_s"] >= 0.3
    node = site.node(name)
    async with asyncio.timeout(30):
        while (await request_disk(node, {"do": "status"}))[0]["syncs"] < 2:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
    ended = verified(await damage.end(FAULT, site.capabilities)).details[name]
    assert ended["slowest_sync_s"] >= 0.3, "the server's own"
    assert ended["probe"]["sync_s"] < begun["probe"]["sync_s"]


async def failing(site: Site, failure: DiskFailure) -> None:
    damage = FaultyDisks((await leader(site),), failure)
    [name] = damage.targets
    begun = verified(await damage.begin(FAULT, site.capabilities)).details[name]
    assert {"ENOSPC", "EIO"} & set(begun["probe"].values())
    await gone(site, name)
    assert DISK_FAILED in (await log_of(site, name)).splitlines()[-1]
    ended = verified(await damage.end(FAULT, site.capabilities)).details[name]
    assert ended["pid"] != begun.get("pid")
    if failure is DiskFailure.SYNCS:
        assert ended["syncs_failed"] > 0


async def unreadable(site: Site) -> None:
    """Make the disks of two nodes unreadable."""
    damage = FaultyDisks(("n2", "n3"), DiskFailure.READS)
    begun = verified(await damage.begin(FAULT, site.capabilities)).details
    assert begun.keys() == {"n2", "n3"}
    for result in begun.values():
        assert result["starts"] is False
        assert "cannot use the data directory" in result["refuses"]
    assert not (await site.capabilities.disks.verify_healed()).effective  # type: ignore[union-attr]
    verified(await damage.end(FAULT, site.capabilities))


async def corrupted(site: Site, corruption: Corruption, file: FileKind) -> None:
    """Corrupt a minority, so that the rest keep writing."""
    damage = FaultyDisks(("n3",), corruption, file_kind=file)
    begun = await begin_with_retries(site, damage)
    for name, result in begun.items():
        assert result["starts"] is False, (result, await log_of(site, name))
        backend = re.search(
            rf"{CORRUPT}: {site.node(name).layout.data}/{result['file']} is damaged at byte (\d+): ", result["refuses"]
        )
        assert backend is not None, result["refuses"]
        assert int(backend[1]) <= result.get("byte", result.get("size_bytes"))
        assert result["file"].startswith({FileKind.LOG: "wal-", FileKind.SNAPSHOT: "snapshot"}[file])
        assert result["refuses"] in (await log_of(site, name)).splitlines()
        assert await exit_code(site, name) == 65
    ended = verified(await damage.end(FAULT, site.capabilities)).details
    assert {name: result["repaired"] for name, result in ended.items()} == {
        name: [result["file"]] for name, result in begun.items()
    }


async def begin_with_retries(site: Site, damage: FaultyDisks) -> dict[str, Any]:
    """Retry like the nemesis, since right after a snapshot the log has no segment that can be truncated."""
    async with asyncio.timeout(60):
        while not (begun := await damage.begin(FAULT, site.capabilities)).effective:
            verified(await damage.end(FAULT, site.capabilities))
    return begun.details


async def exit_code(site: Site, name: str) -> int:
    """Restart a server unchanged and return its exit code."""
    node = site.node(name)
    command = [node.layout.python, "-m", "node_image.runtime", "--config", config_path(node)]
    return (await node.control.run(f"cd {node.layout.code} && {shlex.join(command)}", timeout_s=60)).exit_code


@pytest.mark.slow
@pytest.mark.docker
def test_in_containers(node_image: str) -> None:
    name = f"test-disks-{uuid4().hex[:8]}"
    with on_one(DockerCluster(name, THREE, image=node_image, faulty_disks=True), SMALL_FILES) as do:
        do(sample_checks)


async def sample_checks(site: Site) -> None:
    async with site.work():
        outage = POWER.plan("at-work-leader", site.view, Random(1))
        begun, _ = await site.begin_and_end(outage)
        assert begun.details[outage.targets[0]]["state"] == "gone"
        await failing(site, DiskFailure.SYNCS)
        await corrupted(site, Corruption.BIT_FLIP, FileKind.LOG)
        await site.verify()
    await disk_process_dies(site)


async def disk_process_dies(site: Site) -> None:
    """A dead FUSE process is a harness error, not a finding. This check must come last."""
    data = site.node("n1").layout.data
    await site.shell("n1", f"kill -9 $(pgrep -f '[n]ode_image.disk.* {data} ')")
    assert site.capabilities.disks is not None
    assert site.capabilities.power is not None
    for doing in (site.capabilities.disks.verify_healed(), site.capabilities.power.restore(["n1"])):
        with pytest.raises(ControlError, match=r"ode n1 could not be controlled: (the disk does not|its FUSE disk)"):
            await doing


@needs_faulty_disks
def test_torn_entries_are_fetched_from_the_leader() -> None:
    with on_one_local({}, names=THREE) as do:
        do(torn_sync)


async def torn_sync(site: Site) -> None:
    async with site.work():
        name, left = await torn_log(site)
        outage = Outage((name,))
        cut = f"truncated the torn tail of wal-0000000001 at byte {left['size']}\n"
        assert cut not in await log_of(site, name)
        verified(await outage.end(FAULT, site.capabilities))
        assert cut in await log_of(site, name)
        async with asyncio.timeout(30):
            while not await matches_leader(site, name, left["last"]):  # noqa: ASYNC110
                await asyncio.sleep(0.1)
    await site.verify()


async def matches_leader(site: Site, name: str, last: int) -> bool:
    """Compare the next three entries with the leader's."""
    own, others = [(await stored(site, node))["entries"][last : last + 3] for node in (name, await leader(site))]
    return len(own) == 3 and own == others


async def torn_log(site: Site) -> tuple[str, dict[str, Any]]:
    """Cut a follower's power until its log ends inside a record, and return the follower and its log."""
    async with asyncio.timeout(120):
        while True:
            name = min({*site.names} - {await leader(site)})
            outage = Outage((name,), torn=True)
            begun = await outage.begin(FAULT, site.capabilities)
            if begun.effective:
                await request_disk(site.node(name), POWER_ON)
                left = await stored(site, name)
                if left["torn"]:
                    return name, left
            verified(await outage.end(FAULT, site.capabilities))


STORED = """
import json, pathlib, sys
from node_image.storage import recover
[log] = pathlib.Path(sys.argv[1]).iterdir()
found = recover({log.name: log.read_bytes()})
entries = [[entry.index, entry.term, entry.data.hex()] for entry in found.entries]
size = found.segments[-1].size
print(json.dumps({"torn": bool(found.effects), "size": size, "last": len(entries), "entries": entries}))
"""


async def stored(site: Site, name: str) -> dict[str, Any]:
    """Return the entries that the node would recover if it started now."""
    layout = site.node(name).layout
    result = await site.shell(name, f"cd {layout.code} && {shlex.join([layout.python, '-c', STORED, layout.data])}")
    found: dict[str, Any] = json.loads(result)
    return found
