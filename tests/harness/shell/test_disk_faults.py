"""Verification of power and disk faults, against fake nodes."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any, TypeVar

import pytest

from raftstorm.harness.errors import ControlError, DiskUnusable, ServerEnded
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import (
    Capabilities,
    Corruption,
    DiskFailure,
    Disks,
    Evidence,
    FileKind,
    Power,
)
from raftstorm.harness.shell import capabilities
from raftstorm.harness.shell.disk_faults import wait_for_disk
from raftstorm.node_image.disk import control as disk_control
from tests.harness.shell.fake_nodes import Machine, Site

T = TypeVar("T")
FAILS = {"write_fails": ("write", "EIO"), "sync_fails": ("sync", "EIO"), "read_fails": ("read", "EIO")}


@dataclass
class FaultyDiskMachine(Machine):
    """A fake node with a faulty disk. Its flags simulate failures."""

    settings: dict[str, Any] = field(default_factory=dict)
    off: bool = False
    damaged: list[str] = field(default_factory=list)
    lost_bytes: int = 30
    in_time: bool = True
    ignores_faults: bool = False
    """Faults are accepted but have no effect."""
    no_files: bool = False
    may_sync_unseen: bool = False
    refuses_late: bool = False
    """The server exits only after `start` has returned."""
    no_disk: bool = False
    version: int | None = disk_control.VERSION
    """None if the disk does not know the command."""
    ignores_corruption: bool = False
    """The server starts despite corrupt files."""

    def on_tail(self, path, lines):
        return "10:00 INFO starting\n10:11 CRITICAL cannot start\n"

    def on_has_file(self, directory, newer_than):
        return True

    def on_wait_until_mounted(self, state):
        return not self.no_disk

    def on_request(self, state, data, commands, timeout_s):
        if self.no_disk:
            return None
        return [self.probed() if command == "probe" else self.respond(command) for command in commands]

    def respond(self, command: dict[str, Any]) -> dict[str, Any]:
        match command.pop("do"):
            case "version":
                if self.version is None:
                    raise OSError("unknown command 'version'")
                return {"version": self.version}
            case "set":
                before, self.settings = self.status(), {} if self.ignores_faults else command
                return before
            case "cut":
                self.pid, self.off = None, True
                semantics = {"semantics": "posix" if command.get("strict") else "linux"}
                if self.may_sync_unseen:
                    return {"lost_bytes": 0, "kept_bytes": 0, "names": [], "may_sync_unseen": True}
                return {"lost_bytes": self.lost_bytes, "kept_bytes": 4, "at_work": self.in_time, **semantics}
            case "power":
                self.off = False
            case "files":
                return {"files": [] if self.no_files else [["snapshot", 90, 0], ["wal-1", 50, 0], ["wal-2", 70, 0]]}
            case "damage":
                self.damaged.append(command["path"])
                return {"file": command["path"], "byte": command["byte"]}
            case "repair":
                repaired, self.damaged = self.damaged, []
                return {"repaired": repaired}
        return self.status()

    def status(self) -> dict[str, Any]:
        sound = {"sync_s": 0.0, "no_space": False, **dict.fromkeys(FAILS, False)}
        syncs = {"syncs": 9, "syncs_failed": 1, "slowest_sync_s": 0.4, "failed_calls": 0}
        return {**sound, **self.settings, "off": self.off, "damaged": list(self.damaged), **syncs}

    def probed(self) -> dict[str, Any]:
        found: dict[str, Any] = {"write": "ok", "sync": "ok", "read": "ok"}
        found |= dict(met for name, met in FAILS.items() if self.settings.get(name))
        if self.settings.get("no_space"):
            found["write"] = "ENOSPC"
        return {**found, "sync_s": self.settings.get("sync_s", 0.0)}


class FaultyDiskSite(Site):
    files = {FileKind.LOG: "wal-*", FileKind.SNAPSHOT: "snapshot"}  # noqa: RUF012

    def __init__(self) -> None:
        super().__init__()
        self.machines: dict[str, Machine] = {
            name: FaultyDiskMachine(name, machine.address, self) for name, machine in self.machines.items()
        }
        self.nodes = [
            Node(name, "127.0.0.1", 8000, f"{machine.address}:7000", machine) for name, machine in self.machines.items()
        ]

    def __getitem__(self, name: str) -> FaultyDiskMachine:
        machine = self.machines[name]
        assert isinstance(machine, FaultyDiskMachine)
        return machine

    async def start(self, node: Node) -> int:
        machine = self[node.name]
        assert not machine.off, "started without power"
        if machine.refuses_late:
            return 200
        refuses = machine.settings.get("read_fails") or machine.damaged
        if refuses and not machine.ignores_corruption:
            raise ServerEnded(node.name, "10:00 INFO starting\n10:01 CRITICAL cannot start\n")
        return await super().start(node)


def do(site: Site, work: Callable[[Capabilities], Coroutine[Any, Any, T]]) -> T:
    return site.world.run(work(capabilities(site.world, site.nodes, site, faulty_disks=True)))


def power(capability_set: Capabilities) -> Power:
    assert capability_set.power is not None
    return capability_set.power


def disks(capability_set: Capabilities) -> Disks:
    assert capability_set.disks is not None
    return capability_set.disks


def verified(evidence: Evidence) -> dict[str, Any]:
    assert evidence.effective, evidence.reason
    return evidence.details


@pytest.mark.parametrize(("strict", "semantics"), [(False, "linux"), (True, "posix")])
def test_the_evidence_has_the_semantics_that_the_disk_applied(strict: bool, semantics: str) -> None:
    site = FaultyDiskSite()
    cut = do(site, lambda capability_set: power(capability_set.with_power_semantics(strict=strict)).cut(["n1"]))
    assert verified(cut)["n1"]["semantics"] == semantics


def test_nodes_with_plain_disks_offer_neither() -> None:
    site = FaultyDiskSite()
    capability_set = capabilities(site.world, site.nodes, site)
    assert (capability_set.power, capability_set.disks) == (None, None)


def test_a_power_failure_has_no_effect_if_the_server_may_have_synced_unseen() -> None:
    site = FaultyDiskSite()
    site.machines["n1"].may_sync_unseen = True
    cut = do(site, lambda capability_set: power(capability_set).cut(["n1"]))
    assert not cut.effective
    assert "no data was discarded, because the server has not called fsync" in cut.reason


def test_power_is_cut_and_comes_back() -> None:
    site = FaultyDiskSite()

    async def work(capability_set: Capabilities) -> None:
        cut = verified(await power(capability_set).cut(["n2", "n3"], after_effects=4))
        assert "sync(2)" in cut["n2"].pop("caveat")
        assert cut["n2"].pop("semantics") == "linux"
        assert cut["n2"].pop("took_effect_ns") == [2_000_000, 4_000_000]
        assert cut["n2"] == {"pid": 100, "state": "gone", "lost_bytes": 30, "kept_bytes": 4, "at_work": True}
        assert (await power(capability_set).verify_healed()).reason == "n2 has no power; n3 has no power"
        assert verified(await power(capability_set).restore(["n2", "n3"]))["n3"]["pid"] == 200
        verified(await power(capability_set).verify_healed())

    do(site, work)
    assert not site["n2"].off


def test_power_cut_needs_a_running_server() -> None:
    site = FaultyDiskSite()
    site["n2"].pid = None
    assert (
        do(site, lambda capability_set: power(capability_set).cut(["n2"])).reason == "n2: no server process is running"
    )


def test_torn_write_needs_a_sync() -> None:
    site = FaultyDiskSite()
    site["n2"].in_time = False
    cut = do(site, lambda capability_set: power(capability_set).cut(["n2"], torn=True))
    assert cut.reason == "n2: the server did not sync anything that could be torn within 3 s"
    verified(do(site, lambda capability_set: power(capability_set).restore(["n2"])))


@pytest.mark.parametrize(
    ("failure", "met"),
    [
        (DiskFailure.FULL, {"write": "ENOSPC"}),
        (DiskFailure.WRITES, {"write": "EIO"}),
        (DiskFailure.SYNCS, {"sync": "EIO"}),
        (DiskFailure.READS, {"read": "EIO"}),
    ],
)
def test_disk_failure_is_verified_and_repaired(failure: DiskFailure, met: dict[str, str]) -> None:
    site = FaultyDiskSite()

    async def work(capability_set: Capabilities) -> None:
        details = verified(await disks(capability_set).fail(["n2"], failure))["n2"]
        assert details["probe"].items() >= met.items()
        if failure is DiskFailure.READS:
            assert details["killed"] == 100
            assert (details["starts"], details["refuses"]) == (False, "10:01 CRITICAL cannot start")
        assert "n2: the disk is not repaired: " in str((await disks(capability_set).verify_healed()).reason)
        repaired = verified(await disks(capability_set).repair(["n2"]))["n2"]
        assert (repaired["syncs"], repaired["syncs_failed"], repaired["slowest_sync_s"]) == (9, 1, 0.4)
        verified(await disks(capability_set).verify_healed())

    do(site, work)
    assert site["n2"].pid is not None


@pytest.mark.parametrize(("silent_s", "killed", "pid"), [(0, None, 100), (8, None, 100), (15, 100, 200)])
def test_a_server_that_stays_silent_after_a_disk_error_is_restarted(silent_s, killed, pid) -> None:
    site = FaultyDiskSite()

    async def work(capability_set: Capabilities) -> dict[str, Any]:
        verified(await disks(capability_set).fail(["n2"], DiskFailure.FULL))
        site["n2"].recovers_until_s = silent_s
        return verified(await disks(capability_set).repair(["n2"]))["n2"]

    repaired = do(site, work)
    assert (repaired.get("killed"), repaired["pid"]) == (killed, pid)
    assert ("silent_for_s" in repaired) == bool(killed)


def test_a_server_that_stays_silent_after_a_slow_disk_is_not_restarted() -> None:
    site = FaultyDiskSite()

    async def work(capability_set: Capabilities) -> Evidence:
        verified(await disks(capability_set).slow(["n2"], 0.4))
        site["n2"].recovers_until_s = 1000
        return await disks(capability_set).repair(["n2"])

    assert do(site, work).reason == "n2: process 100 has not responded for 10 s"


@pytest.mark.parametrize("failure", DiskFailure)
def test_disk_that_keeps_working_is_reported(failure: DiskFailure) -> None:
    site = FaultyDiskSite()
    site["n2"].ignores_faults = True
    result = do(site, lambda capability_set: disks(capability_set).fail(["n2"], failure))
    assert not result.effective
    assert "n2: the probe's " in str(result.reason)


def test_a_slow_disk() -> None:
    site = FaultyDiskSite()
    assert (
        verified(do(site, lambda capability_set: disks(capability_set).slow(["n1", "n4"], 0.3)))["n4"]["probe"][
            "sync_s"
        ]
        == 0.3
    )
    left = do(site, lambda capability_set: disks(capability_set).verify_healed())
    assert left.reason == "n1: the disk is not repaired: sync_s; n4: the disk is not repaired: sync_s"
    site["n1"].ignores_faults = True
    assert (
        do(site, lambda capability_set: disks(capability_set).slow(["n1"], 0.3)).reason
        == "n1: a sync took 0 s, not 0.3 s"
    )


@pytest.mark.parametrize("corruption", Corruption)
@pytest.mark.parametrize(("stored", "file"), [(FileKind.LOG, "wal-1"), (FileKind.SNAPSHOT, "snapshot")])
def test_corruption_and_repair(corruption: Corruption, stored: FileKind, file: str) -> None:
    site = FaultyDiskSite()

    async def work(capability_set: Capabilities) -> None:
        details = verified(await disks(capability_set).corrupt(["n4", "n5"], corruption, stored))["n5"]
        assert (details["file"], details["killed"]) == (file, 100)
        assert (details["starts"], details["refuses"]) == (False, "10:01 CRITICAL cannot start")
        assert (await disks(capability_set).verify_healed()).reason == f"n4: {file} is damaged; n5: {file} is damaged"
        assert verified(await disks(capability_set).repair(["n4", "n5"]))["n5"]["repaired"] == [file]
        verified(await disks(capability_set).verify_healed())

    do(site, work)
    assert site["n5"].pid is not None


def test_server_that_accepts_corruption_is_recorded() -> None:
    site = FaultyDiskSite()
    site["n5"].ignores_corruption = True
    details = verified(do(site, lambda capability_set: disks(capability_set).corrupt(["n5"], Corruption.BIT_FLIP)))[
        "n5"
    ]
    assert (details["starts"], details["pid"]) == (True, 200)


def test_server_that_exits_late() -> None:
    site = FaultyDiskSite()
    site["n5"].refuses_late = True
    details = verified(do(site, lambda capability_set: disks(capability_set).corrupt(["n5"], Corruption.BIT_FLIP)))[
        "n5"
    ]
    assert (details["starts"], details["refuses"]) == (False, "10:11 CRITICAL cannot start")


def test_server_restarts_if_nothing_can_be_corrupted() -> None:
    site = FaultyDiskSite()
    site["n5"].no_files = True
    error = do(site, lambda capability_set: disks(capability_set).corrupt(["n5"], Corruption.TRUNCATION)).reason
    assert error == "n5: there is no file that could be damaged that way"
    verified(do(site, lambda capability_set: disks(capability_set).repair(["n5"])))
    assert site["n5"].pid is not None


def test_at_most_a_minority_is_corrupted() -> None:
    site = FaultyDiskSite()

    async def work(capability_set: Capabilities) -> None:
        verified(await disks(capability_set).corrupt(["n1"], Corruption.BIT_FLIP))
        refused = await disks(capability_set).corrupt(["n2", "n3"], Corruption.BIT_FLIP)
        assert str(refused.reason).startswith("n1, n2, n3 would be damaged together")
        assert site["n2"].pid == 100, "it is left alone"
        verified(await disks(capability_set).repair(["n1"]))
        verified(await disks(capability_set).corrupt(["n2", "n3"], Corruption.BIT_FLIP))

    do(site, work)


def test_targeted_corruption_needs_file_patterns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delattr(FaultyDiskSite, "files")
    error = do(
        FaultyDiskSite(),
        lambda capability_set: disks(capability_set).corrupt(["n5"], Corruption.BIT_FLIP, FileKind.LOG),
    ).reason
    assert error == "fake does not declare which files hold its log"


def test_unresponsive_disk_is_a_harness_error() -> None:
    site = FaultyDiskSite()
    site["n3"].no_disk = True
    for act in (
        lambda capability_set: power(capability_set).cut(["n3"]),
        lambda capability_set: disks(capability_set).repair(["n3"]),
        lambda capability_set: disks(capability_set).verify_healed(),
        lambda capability_set: power(capability_set).verify_healed(),
    ):
        with pytest.raises(ControlError, match="The disk of node n3 could not be controlled: the disk does not answer"):
            do(site, act)
    with pytest.raises(ControlError, match="Node n3 could not mount its faulty disk"):
        site.world.run(wait_for_disk(site.nodes[2]))


@pytest.mark.parametrize("version", [None, disk_control.VERSION + 1])
def test_an_image_with_another_disk_is_refused(version: int | None) -> None:
    site = FaultyDiskSite()
    site.world.run(wait_for_disk(site.nodes[0]))
    site["n1"].version = version
    with pytest.raises(DiskUnusable, match="another raftstorm version: build your --image again"):
        site.world.run(wait_for_disk(site.nodes[0]))
