"""The local backend's plug-in."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.backends.clock_setup import choose_method, clock_setup
from raftstorm.harness.backends.local import faulty_disk, run_directories
from raftstorm.harness.backends.local.cluster import LocalCluster, check_clock_skew, check_platform
from raftstorm.harness.backends.prerequisites import leftovers_row
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.plugins.backend import Backend, Cleanup, Cluster, ClusterSpec, Row


class LocalBackend(Backend):
    name = "local"
    capabilities = (
        *("network", "clients", "processes", "clocks", "packets", "resets", "power", "disks"),
        *("membership", "replacements", "shell", "shutdowns", "upgrades", "triggers"),
    )
    shares_clock = runs_on_workers = True

    @classmethod
    def unavailable(cls) -> Mapping[str, str]:
        reason = faulty_disk.unavailable_reason()
        return {"power": reason} if reason else {}  # files can be damaged without such disks

    def uses_faulty_disks(self, needed: Collection[str], optional: Collection[str]) -> bool:
        return super().uses_faulty_disks(needed, optional) and not faulty_disk.unavailable_reason()

    @classmethod
    def variants(cls, *, faulty_disks: bool) -> Mapping[str, tuple[str, ...]]:
        packets = {"packets": ("slow", "unsteady", "narrow", "clogged")}
        return packets if faulty_disks else {**packets, "disks": ("bit-flip", "truncate")}

    async def create(self, spec: ClusterSpec) -> Cluster:
        spec.report_removed(await asyncio.to_thread(lambda: run_directories.remove_all(run_directories.crashed())))
        return LocalCluster(
            spec.name,
            spec.topology.names,
            prerequisites=spec.prerequisites,
            keep=spec.keep,
            faulty_disks=spec.faulty_disks,
            clock_rates=spec.clock_rates,
            ports=spec.topology.ports,
            clocks=clock_setup(spec, choose_method(self.system)),
        )

    @classmethod
    def diagnose(cls) -> Iterator[Row]:
        item = "local processes"
        try:
            check_platform()
            asyncio.run(check_clock_skew())
            yield Row(item=item, ok=True, found="their clocks can be skewed, with libfaketime and with a private vDSO")
        except RaftstormError as error:
            hint = "local processes need Linux with /proc, ptrace and libfaketime; use --cluster docker instead"
            yield Row(item=item, ok=False, found=str(error), hint=hint)
        yield leftovers_row("local leftovers", [folder.name for folder in run_directories.abandoned()])

    @classmethod
    def remove_crashed(cls, options: Mapping[str, Any]) -> Cleanup:
        run_directories.remove_all(run_directories.crashed())
        return Cleanup()

    @classmethod
    def clean(cls, *, force: bool, images: bool, inventory: str | None) -> Cleanup:
        in_use = run_directories.in_use()
        names = run_directories.remove_all(run_directories.abandoned() + (in_use if force else []))
        removed = [f"{plural(len(names), 'local cluster')}: {', '.join(names)}"] if names else []
        return Cleanup(removed, [] if force else [folder.name for folder in in_use])
