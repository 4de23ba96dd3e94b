"""The Docker backend's plug-in. The Docker library is slow to import, so planning a run does not use it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

from raftstorm.harness.backends.docker import fuse_check
from raftstorm.harness.plugins.backend import DISK_CAPABILITIES, Backend, Cleanup, Cluster, ClusterSpec, Row


class DockerBackend(Backend):
    name = "docker"
    capabilities = (
        *("network", "clients", "processes", "clocks", "packets", "resets", "power", "disks"),
        *("membership", "replacements", "limits", "shell", "shutdowns", "upgrades", "triggers"),
    )
    accepts: ClassVar[Collection[str]] = ("image", "tcpdump")
    shares_clock = runs_on_workers = builds_dockerfile = True

    @classmethod
    def unavailable(cls) -> Mapping[str, str]:
        return dict.fromkeys(DISK_CAPABILITIES, fuse_check.MISSING) if fuse_check.is_missing() else {}

    def uses_faulty_disks(self, needed: Collection[str], optional: Collection[str]) -> bool:
        """On Docker, a run gets faulty disks even if it only may use them."""
        return super().uses_faulty_disks({*needed, *optional}, ())

    async def create(self, spec: ClusterSpec) -> Cluster:
        from raftstorm.harness.backends.clock_setup import choose_method, clock_setup
        from raftstorm.harness.backends.docker.cluster import DockerCluster

        prepare = partial(self._prepare_engine, spec, spec.packages, advice="`--cluster local` needs no image.")
        return DockerCluster(
            spec.name,
            spec.topology.names,
            image=await spec.build("node image", prepare),
            keep=spec.keep,
            faulty_disks=spec.faulty_disks,
            clock_rates=spec.clock_rates,
            ports=spec.topology.ports,
            clocks=clock_setup(spec, choose_method(self.system)),
        )

    def _prepare_engine(
        self, spec: ClusterSpec, packages: Sequence[str], note: Callable[[str], None], advice: str = ""
    ) -> str:
        """Removes the leftovers of killed runs, and returns the node image, which it builds if necessary."""
        from raftstorm.harness.backends.docker.cleanup import clean_crashed
        from raftstorm.harness.backends.docker.engine import connect
        from raftstorm.harness.backends.docker.image import ensure, ensure_copy, require
        from raftstorm.harness.backends.docker.resource_limits import check_limits

        with closing(connect()) as client:
            check_limits(spec.faults, client)
            removed = clean_crashed(client)
            spec.report_removed(removed.containers or removed.networks or removed.volumes)
            if (image := self.options["image"]) is not None:
                return require(image, client)
            tag = ensure(note, client, packages=packages, announce=spec.notify, advice=advice)
            if spec.node_source is None:
                return tag
            return ensure_copy(Path(spec.node_source), tag, note, client, spec.notify)

    @classmethod
    def probe(cls) -> None:
        from raftstorm.harness.backends.docker.engine import connect

        connect().close()

    @classmethod
    def diagnose(cls) -> Iterable[Row]:
        from raftstorm.harness.backends.docker.diagnosis import diagnose

        return diagnose()

    @classmethod
    def remove_crashed(cls, options: Mapping[str, Any]) -> Cleanup:
        from raftstorm.harness.backends.docker.cleanup import clean_crashed
        from raftstorm.harness.backends.docker.engine import connect

        with closing(connect()) as client:
            clean_crashed(client)
        return Cleanup()

    @classmethod
    def clean(cls, *, force: bool, images: bool, inventory: str | None) -> Cleanup:
        from raftstorm.harness.backends.docker.cleanup import clean

        return clean(force=force, images=images)
