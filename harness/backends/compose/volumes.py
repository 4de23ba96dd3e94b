"""Replaces the volumes of a compose project with storage that belongs to the run.

The invariant is that no container can write to anything that existed before the run:

    named or anonymous volume     a fresh volume, initialised from the image as usual
    read-only bind mount          mounted read-only, unless another service writes to the same path
    the same with `z` or `Z`      a copy, because relabelling the original could lock the user's own containers out
    writable bind of a directory  a fresh volume with a copy of the directory (empty for the system's data directory)
    writable bind of a file       a copy inside the container
    a bind inside a writable one  that part of the outer one's copy, unless it is a data directory

To *seed* a volume is to give it its first content, through a container that is created but never started. For power and
disk faults, a node's volumes are then copied to its FUSE disk, and its containers mount them from there. That is done
by the node's *holder*, the container of raftstorm's own that keeps its network namespace and its disk.
"""

from __future__ import annotations

import io
import os
import tarfile
import tempfile
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import docker
from docker.types import Mount

from raftstorm.harness.backends.compose.images import Image, image_volumes
from raftstorm.harness.backends.compose.project import Project
from raftstorm.harness.backends.compose.service_definition import Volume
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.layout import IMAGE
from raftstorm.harness.shell.disk_faults import SEEDED_MARKER

MAX_COPY_BYTES: Final = 512 << 20
_SEED: Final = "/var/lib/raftstorm-seed"
"""The directory in which volumes are mounted while they are filled, or copied to the FUSE disk."""
COPY_TO_DISK: Final = f"[ ! -d {_SEED} ] || cp -a {_SEED}/* {IMAGE.data}/"
SYNC_DISK: Final = (
    f"! find {IMAGE.data} -type f,d -exec sync {{}} + 2>&1 | grep -v -e 'No such file' -e 'Stale file' >&2"
)
"""The holder's command that makes all content durable. It fails if `sync` prints an error, except about a file that a
running server has removed in the meantime."""
MARK_SEEDED: Final = f"{SYNC_DISK} && touch {IMAGE.state}/{SEEDED_MARKER}"


@dataclass(frozen=True)
class _FreshVolume:
    name: str
    filled_by: str
    """The service whose container receives the copy of a bind-mounted directory."""


def _storage_key(service: str, volume: Volume) -> str:
    """Identifies the storage behind a mount, which services may share. Only an anonymous volume needs `service`."""
    return f"{volume.kind}:{volume.source}" if volume.source else f"{service}@{volume.target}"


def _rebase(inner: Volume, outer: Volume, directory: str) -> str:
    """Returns /copy/logs for the sources /app/logs and /app, and the directory /copy."""
    return os.path.join(directory, os.path.relpath(inner.source, outer.source))


class _BindTree:
    """How the host paths of bind mounts contain each other. If ./app is copied, ./app/logs is a part of that copy.

    The host paths in `data_sources` get a copy of their own in any case."""

    def __init__(self, binds: Iterable[Volume], data_sources: Collection[str]) -> None:
        self.roots: list[Volume] = []
        """The writable directories that get a copy of their own, outermost first."""
        self._root_by_source: dict[str, Volume] = {}
        for bind in sorted(binds, key=lambda bind: len(bind.source)):
            enclosing = [root for root in self.roots if bind.source.startswith(f"{root.source}/")]
            if enclosing and bind.source not in data_sources:
                self._root_by_source[bind.source] = enclosing[-1]  # the innermost
            elif not bind.read_only and not os.path.isfile(bind.source):
                self.roots.append(bind)

    def enclosing_root(self, volume: Volume) -> Volume | None:
        return self._root_by_source.get(volume.source) if volume.kind == "bind" else None

    def is_inside(self, inner: Volume, outer: Volume) -> bool:
        root = self.enclosing_root(inner)
        return root is not None and root.source == outer.source


class Volumes:
    """The volumes of one compose run. `resource_name` turns a short name into one that is unique to the run.

    `move_to_disk` and `copy_directories` record where the data is, so they must be called before `mounts`."""

    def __init__(
        self,
        project: Project,
        images: Mapping[str, Image],
        labels: Mapping[str, str],
        resource_name: Callable[[str], str],
        data_directory: str | None,
        faulty_disks: bool = False,
    ) -> None:
        self._project = project
        self._labels = dict(labels)
        self._data_directory = data_directory and os.path.normpath(data_directory)
        self._by_service = {
            name: project.volumes(name, data_directory, image_volumes(images[name])) for name in project.services
        }
        self._all_binds = self._binds_of(project.services)
        self._bind_tree = _BindTree(self._all_binds, self._data_sources(faulty_disks))
        self._disk_paths: dict[str, str] = {}
        """By `_storage_key`, where `move_to_disk` has put a volume."""
        self._engine_paths: dict[str, str] = {}
        """By `_storage_key`, where the engine keeps what `copy_directories` has copied."""
        self._fresh_volumes: dict[str, _FreshVolume] = {}
        """By `_storage_key`, the fresh volume that replaces a mount."""
        for name, volumes in self._by_service.items():
            for volume in filter(self._gets_fresh_volume, volumes):
                fresh = _FreshVolume(resource_name(f"volume-{len(self._fresh_volumes)}"), name)
                self._fresh_volumes.setdefault(_storage_key(name, volume), fresh)

    def _binds_of(self, names: Iterable[str]) -> list[Volume]:
        return [volume for name in names for volume in self._by_service[name] if volume.kind == "bind"]

    def _data_sources(self, faulty_disks: bool) -> set[str]:
        """Returns the host paths that are mounted as data directories."""
        binds = [bind for bind in self._all_binds if bind.target == self._data_directory]
        if faulty_disks:
            binds += filter(self._project.holds_node_data, self._binds_of(self._project.nodes))
        return {bind.source for bind in binds}

    def _gets_fresh_volume(self, volume: Volume) -> bool:
        if volume.kind != "bind":
            return volume.kind == "volume"
        is_missing = not os.path.exists(volume.source)
        is_copied_directory = os.path.isdir(volume.source) and volume.copied
        return (is_missing or is_copied_directory) and not self._bind_tree.enclosing_root(volume)

    def _copies_directory(self, volume: Volume) -> bool:
        return volume.kind == "bind" and os.path.isdir(volume.source) and volume.target != self._data_directory

    def _copies_file(self, name: str, volume: Volume) -> bool:
        if volume.kind != "bind":
            return volume.kind == "inline"
        is_container_writable = not self._project.services[name].host_options.get("read_only")
        is_separate_file = os.path.isfile(volume.source) and not self._bind_tree.enclosing_root(volume)
        return is_separate_file and volume.copied and is_container_writable

    def move_to_disk(self, node: str, disk_path: str) -> list[Mount]:
        """Assigns a node's data volumes to its FUSE disk. Returns the mounts that `COPY_TO_DISK` needs."""
        mounts: dict[str, Mount] = {}
        for volume in filter(self._project.holds_node_data, self._by_service[node]):
            key = _storage_key(node, volume)
            if key not in mounts:
                directory = f"{len(mounts)}-{os.path.basename(volume.target)}"
                self._disk_paths[key] = f"{disk_path}/{directory}"
                mounts[key] = Mount(f"{_SEED}/{directory}", self._fresh_volumes[key].name, labels=self._labels)
        return list(mounts.values())

    def needs_seeding(self, name: str) -> bool:
        return bool(self._binds_to_fill(name))

    def _binds_to_fill(self, name: str) -> list[Volume]:
        """Returns the bind mounts whose replacements are filled through this service's container, each once."""
        binds = {bind.source: bind for bind in self._binds_of([name]) if self._gets_fresh_volume(bind)}
        return [bind for bind in binds.values() if self._fresh_volumes[_storage_key(name, bind)].filled_by == name]

    def seed_mounts(self, name: str) -> list[Mount]:
        """Returns the mounts of the container that seeds a service's volumes."""
        outermost = [volume for volume in self._mounted_volumes(name) if not self._bind_tree.enclosing_root(volume)]
        mounts = [self._mount(name, volume, read_only=False) for volume in outermost]
        for volume in self._binds_to_fill(name):
            source = self._fresh_volumes[_storage_key(name, volume)].name
            mounts.append(Mount(f"{_SEED}/{source}", source, no_copy=True, labels=self._labels))
        return mounts

    def copy_directories(self, client: docker.DockerClient, name: str, container: str) -> None:
        """Fills the volumes that replace a service's bind-mounted directories. Raises BadInput or DockerException."""
        for volume in self._binds_to_fill(name):
            key = _storage_key(name, volume)
            # The volume is filled here and not at its target, where other volumes may be mounted over parts of it.
            place = f"{_SEED}/{self._fresh_volumes[key].name}"
            inner = [bind for bind in self._all_binds if self._bind_tree.is_inside(bind, volume)]
            missing = [_rebase(bind, volume, place) for bind in inner if not os.path.exists(bind.source)]
            if self._copies_directory(volume):
                _upload(client, container, replace(volume, target=place))
            _create_directories(client, container, missing)
            self._engine_paths[key] = client.api.inspect_volume(self._fresh_volumes[key].name)["Mountpoint"]

    def mounts(self, name: str) -> list[Mount]:
        """Returns the mounts of the container that runs a service."""
        mounts = []
        for volume in self._mounted_volumes(name):
            if path := self._relocated_path(name, volume):
                mounts.append(Mount(volume.target, path, "bind", read_only=volume.read_only))
            else:
                mounts.append(self._mount(name, volume, read_only=volume.read_only))
        return mounts

    def _mounted_volumes(self, name: str) -> list[Volume]:
        volumes = [*self._by_service[name], *self._written_below(name)]
        return [volume for volume in volumes if not self._copies_file(name, volume)]

    def _written_below(self, name: str) -> list[Volume]:
        """Returns the extra volumes that let a service see what others write below its read-only bind mounts.

        If it mounts ./site:/www:ro, and another service writes to a copy of ./site/img, it gets that at /www/img."""
        extra: list[Volume] = []
        read_only_binds = [bind for bind in self._binds_of([name]) if bind.read_only]
        for outer in read_only_binds:
            for inner in self._bind_tree.roots:
                if not inner.source.startswith(f"{outer.source}/") or not os.path.isdir(inner.source):
                    continue
                target = _rebase(inner, outer, outer.target)
                deeper = [mount for mount in (*self._by_service[name], *extra) if len(mount.target) > len(outer.target)]
                is_hidden = any(Path(target).is_relative_to(mount.target) for mount in deeper)
                if not is_hidden:
                    extra.append(replace(inner, target=target, read_only=True))
        return extra

    def _relocated_path(self, name: str, volume: Volume) -> str | None:
        """Returns the host path of a volume that is inside another's copy or on a FUSE disk."""
        if root := self._bind_tree.enclosing_root(volume):
            root_copy = self._disk_paths.get(_storage_key(name, root)) or self._engine_paths[_storage_key(name, root)]
            return _rebase(volume, root, root_copy)
        return self._disk_paths.get(_storage_key(name, volume))

    def _mount(self, name: str, volume: Volume, *, read_only: bool) -> Mount:
        """Mounts the volume's replacement if it has one, or else the original, which is always read-only."""
        replacement = self._fresh_volumes.get(_storage_key(name, volume))
        if replacement is None:
            return Mount(volume.target, volume.source, "bind", read_only=True)
        # A copied directory hides the image's content, like the bind mount that it replaces.
        no_copy = volume.no_copy or self._copies_directory(volume)
        return Mount(volume.target, replacement.name, read_only=read_only, no_copy=no_copy, labels=self._labels)

    def data_mounts(self, name: str) -> list[Mount]:
        """Returns the mounts that contain a node's data directory. Raises BadInput if they are not the node's own."""
        directory = Path(self._data_directory or "/")
        holding = [volume for volume in self._by_service[name] if directory.is_relative_to(volume.target)]
        if not all(map(self._project.holds_node_data, holding)):
            raise BadInput(
                f"{directory} of {name} cannot be emptied, because it is read-only or shared by several nodes."
            )
        return [mount for mount in self.mounts(name) if directory.is_relative_to(mount["Target"])]

    def copy_files(self, client: docker.DockerClient, name: str, container: str) -> None:
        """Copies a service's writable and inline files into its container. Raises BadInput or DockerException."""
        for volume in self._by_service[name]:
            if self._copies_file(name, volume):
                _upload(client, container, volume)

    def save_files(self, client: docker.DockerClient, name: str, container: str) -> dict[str, bytes]:
        """Returns an archive of each file that `copy_files` copied, by path, since the server may have changed it."""
        targets = [volume.target for volume in self._by_service[name] if self._copies_file(name, volume)]
        return {target: b"".join(client.api.get_archive(container, target)[0]) for target in targets}

    def restore_files(self, client: docker.DockerClient, name: str, container: str, saved: Mapping[str, bytes]) -> None:
        self.copy_files(client, name, container)  # creates the parent directories
        for target, archive in saved.items():
            client.api.put_archive(container, os.path.dirname(target), archive)

    def copied_directories(self, name: str) -> list[str]:
        """Returns the host directories of which a service gets a copy."""
        directories = filter(self._copies_directory, self._by_service[name])
        return [volume.source for volume in directories if self._gets_fresh_volume(volume)]


def _create_directories(client: docker.DockerClient, container: str, paths: Sequence[str]) -> None:
    for path in paths:
        entry = tarfile.TarInfo(path.lstrip("/"))
        entry.type, entry.mode = tarfile.DIRTYPE, 0o755
        client.api.put_archive(container, "/", entry.tobuf())


def _upload(client: docker.DockerClient, container: str, volume: Volume) -> None:
    path = volume.target.lstrip("/")
    with tempfile.TemporaryFile() as file:
        with tarfile.open(fileobj=file, mode="w") as archive:
            if volume.kind == "inline":
                content, entry = volume.source.encode(), tarfile.TarInfo(path)
                entry.size, entry.mode = len(content), 0o444
                archive.addfile(entry, io.BytesIO(content))
            else:
                _add_host_path(archive, Path(volume.source), path)
        file.seek(0)
        client.api.put_archive(container, "/", file)


def _add_host_path(archive: tarfile.TarFile, source: Path, name: str) -> None:
    advice = "mount it read-only (:ro), or use a named volume for data"
    try:
        size = 0
        for path in source.rglob("*") if source.is_dir() else [source]:
            size += path.lstat().st_size
            if size > MAX_COPY_BYTES:
                raise BadInput(f"The bind mount {source} is too large to copy ({MAX_COPY_BYTES >> 20} MiB): {advice}.")
        archive.add(source, name)
    except OSError as error:
        raise BadInput(f"The bind mount {source} cannot be copied ({error.strerror}): {advice}.") from error
