"""The compose backend's plug-in, which `--compose FILE` selects.

Each node has a *holder*: a container of the node image that owns the node's namespaces and injects its faults.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from functools import cached_property, partial
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.backends.compose.project import Project, read_project
from raftstorm.harness.backends.compose.topology import doubtful_nodes, infer_topology, pin_selection
from raftstorm.harness.backends.docker.backend import DockerBackend
from raftstorm.harness.backends.search_cache import once_per_search
from raftstorm.harness.errors import BadInput, CannotRun, DiskUnusable
from raftstorm.harness.plugins.backend import DISK_CAPABILITIES, Cleanup, Cluster, ClusterSpec, Limitation, Row
from raftstorm.harness.plugins.node.layout import DeclaredPorts
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.plugins.topology import Topology

_SUBJECT: Final = "A run with --compose"


def _check_options(options: Mapping[str, Any], system: System) -> None:
    if options["compose"] is None:
        raise BadInput("--cluster compose needs a compose file: add --compose FILE.")
    for option in ("server", "node-source", "bug", "drift"):
        if options[option]:
            raise BadInput(f"--compose runs images unmodified, so it cannot be combined with --{option}.")
    if traits(system).needs_install:
        raise BadInput(
            f"--system {options['system']} relies on its own server configuration: "
            "write a client for your cluster, starting with `raftstorm init --compose FILE`."
        )
    if traits(system).source_directory is not None:
        raise BadInput("--compose needs a client for your servers: add --system NAME or --system FILE.py.")


class ComposeBackend(DockerBackend):
    name = "compose"
    accepts = (*DockerBackend.accepts, "compose", "compose-override", "block-outbound", "services")
    provides_servers = True
    runs_on_workers = True
    builds_dockerfile = False

    def __init__(self, options: Mapping[str, Any], system: System) -> None:
        super().__init__(options, system)
        _check_options(options, system)
        self.project = project = read_project(
            options["compose"],
            options["services"],
            traits(system).server_environment,
            traits(system).client_service,
            options["compose-override"],
        )
        self._volumes_of_images: dict[str, list[str] | None] = {}
        self.size = len(project.nodes)
        self.has_fixed_addresses = project.subnet is not None
        declared = traits(system)
        self._declared = DeclaredPorts(declared.client_ports, declared.peer_ports, protocol=declared.protocol_ports)
        self._topology = infer_topology(project, self._declared)
        # What was guessed from the file is checked while the cluster starts (observation.py), and may be corrected.
        guessed = any(node.guessed for node in self._topology)
        self.has_guesses = bool(guessed or project.guessed or doubtful_nodes(project, self._topology))
        self._new_image: str | None = options["upgrade-to"]
        self._upgradable = upgradable_nodes(project, self._topology, self._new_image) if self._new_image else []
        if options["nodes"] not in (None, self.size):
            raise BadInput(
                f"--nodes {options['nodes']} contradicts {project.path}, whose nodes are {', '.join(project.nodes)}: "
                "omit --nodes, or choose the nodes with --services."
            )

    def node_names(self) -> Sequence[str]:
        return self.project.nodes

    def topology(self) -> Topology:
        if not self._diskless or len(self._diskless) == self.size:
            return self._topology
        return Topology(msgspec.structs.replace(node, diskless=node.name in self._diskless) for node in self._topology)

    @cached_property
    def _diskless(self) -> list[str]:
        """The nodes without a data directory. A store whose image is not here yet is assumed to have a VOLUME."""
        nodes = self.project.diskless_nodes(traits(self.system).data_directory, self._image_volumes)
        return [name for name in nodes if self.project.is_stateless(name) or self._image_volumes(name) is not None]

    def selection(self) -> Sequence[str]:
        return pin_selection(self.project, self._declared, self._topology)

    def other_services(self) -> Mapping[str, str]:
        return self.project.others

    def inputs(self) -> Sequence[Path]:
        services = [
            self.project.services[name] for name in dict.fromkeys((*self.project.nodes, *self.project.services))
        ]
        contexts = [service.build.get("context", ".") for service in services if service.build]
        mounts = [volume.source for service in services for volume in service.volumes if volume.kind == "bind"]
        directory = Path(self.project.path).absolute().parent
        overrides = [(directory / name).resolve() for name in self.options["compose-override"]]
        paths = map(Path, (*contexts, directory, *overrides, *mounts))
        return [path for path in dict.fromkeys(paths) if path.exists()]

    def source_digests(self) -> Mapping[str, str]:
        from raftstorm.harness.backends.compose.images import source_digests

        return source_digests(self.project)

    def limitations(self) -> Mapping[str, Limitation]:
        reasons = self.project.unsupported_capabilities(traits(self.system).data_directory, self._image_volumes)
        if "power" in reasons:  # a first run, as each in CI is, must not test less because its images are not here yet
            assumed = self.project.unsupported_capabilities(traits(self.system).data_directory, self._assumed_volumes)
            if "power" not in assumed:
                del reasons["power"]
        if not traits(self.system).client_only:  # other systems reconfigure and start a joining server themselves
            reasons["membership"] = "it needs a client with members(), remove_member() and add_member()"
        limitations = {name: Limitation(_SUBJECT, reason) for name, reason in reasons.items()}
        # The test of disk sharing starts a container. So do it now only if the run may use any fault that is
        # available: with --interactive or with --nemesis all.
        may_use_any_fault = self.options["interactive"] or "all" in self.options["nemesis"]
        disks = DISK_CAPABILITIES.difference(limitations, self.unavailable())
        if may_use_any_fault and disks:
            with suppress(CannotRun):  # creating the cluster reports it
                if problem := self._disk_sharing_problem:
                    limitations |= dict.fromkeys(disks, Limitation(_SUBJECT, problem, here=True))
        return limitations

    @cached_property
    def _disk_sharing_problem(self) -> str | None:
        """Why a holder cannot share its faulty disk with the service's container, if it cannot. Raises CannotRun."""
        from raftstorm.harness.backends.docker.engine import connect
        from raftstorm.harness.backends.docker.image import ensure
        from raftstorm.harness.backends.docker.shared_fuse_mounts import propagation_problem

        with closing(connect()) as client:
            announce = logging.getLogger("raftstorm").warning  # planning has no progress display
            image = self.options["image"] or ensure(lambda _step: None, client, announce=announce)
            return once_per_search("propagation", lambda: propagation_problem(client, image))

    def _prepare_holders(self, spec: ClusterSpec, note: Callable[[str], None]) -> str:
        image = self._prepare_engine(spec, (), note)
        if spec.faulty_disks and self._disk_sharing_problem:
            raise DiskUnusable(f"{_SUBJECT} cannot do power or disk faults here: {self._disk_sharing_problem}.")
        return image

    def _image_volumes(self, name: str) -> list[str] | None:
        from raftstorm.harness.backends.compose.images import local_image_volumes

        if name not in self._volumes_of_images:
            self._volumes_of_images[name] = local_image_volumes(self.project, name)
        return self._volumes_of_images[name]

    def _assumed_volumes(self, name: str) -> list[str]:
        """If an image turns out to have no VOLUME, the run says that a power failure was only a kill."""
        volumes = self._image_volumes(name)
        return ["/data"] if volumes is None else volumes

    async def create(self, spec: ClusterSpec) -> Cluster:
        from raftstorm.harness.backends.clock_setup import clock_setup
        from raftstorm.harness.backends.compose.cluster import ComposeCluster
        from raftstorm.harness.backends.compose.images import prepare_images, prepare_upgrade

        holder_image = await spec.build("node image", partial(self._prepare_holders, spec))
        upgrade = None
        if self._new_image:
            upgrade = await spec.build(
                "new image", partial(prepare_upgrade, self.project, self._new_image, self._upgradable)
            )
        return ComposeCluster(
            spec.name,
            self.project,
            await spec.build("service images", partial(prepare_images, self.project)),
            traits(self.system),
            image=holder_image,
            keep=spec.keep,
            faulty_disks=spec.faulty_disks,
            notify=spec.notify,
            topology=spec.topology,
            upgrade=upgrade,
            clocks=clock_setup(spec, "vdso"),
            on_start=spec.on_start,
            probe=spec.probe,
            standby_probe=spec.standby_probe,
            block_outbound=self.options["block-outbound"] is not False,
        )

    # These two do nothing, because the Docker backend checks the same engine and removes the same resources.

    @classmethod
    def diagnose(cls) -> Iterable[Row]:
        return ()

    @classmethod
    def clean(cls, *, force: bool, images: bool, inventory: str | None) -> Cleanup:
        return Cleanup()


def upgradable_nodes(project: Project, topology: Topology, image: str) -> list[str]:
    """Returns the nodes whose image has the new one's name, or else those that run the same image as the replicas.

    Raises BadInput if that is ambiguous: a proxy must not be "upgraded" to the database behind it."""
    services = [project.services[name] for name in project.nodes]
    if named := [node.name for node in services if node.image and _short_name(node.image) == _short_name(image)]:
        return named
    sources = {node.name: node.image or repr(node.build) for node in services}
    replica_sources = {source for name, source in sources.items() if name not in topology.supporting_nodes}
    if len(replica_sources) > 1:
        raise BadInput(
            f"The nodes in {project.path} run several images, and none is named like {image}: tag it with the name of "
            "the image that it replaces."
        )
    return [name for name, source in sources.items() if source in replica_sources]


def _short_name(image: str) -> str:
    """Returns "etcd" for "quay.io/coreos/etcd:v3.5.16"."""
    return image.partition("@")[0].rpartition("/")[2].partition(":")[0]
