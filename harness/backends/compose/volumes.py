"""Replaces the volumes of a compose project, so that no container can write to anything that existed before the run.

A `Volume` is an entry of the compose file, and a `Mount` is what Docker gets. The cluster takes these steps in order:

1. Choose the storage of each volume. For example, ./app:/app becomes a fresh volume with a copy of ./app, and
   ./app/logs:/logs a part of that copy. The system's data directory starts empty instead.
2. For power and disk faults, reserve a place for each node's data on its FUSE disk.
3. *Seed* the fresh volumes: give them their first content, through a container that is never started. The node's
   *holder*, the container that keeps its FUSE disk, then copies the data there with `COPY_TO_DISK`.
4. Mount each volume from where steps 2 and 3 have put it.
5. Copy single files into the container.
"""

from __future__ import annotations

import io
import os
import tarfile
import tempfile
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from pathlib import Path
from typing import Final

import docker
from docker.types import Mount

from raftstorm.harness.backends.compose.images import Image, image_volumes
from raftstorm.harness.backends.compose.project import Project
from raftstorm.harness.backends.compose.service_definition import Volume
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.layout import IMAGE

MAX_COPY_BYTES: Final = 512 << 20
_SEED: Final = "/var/lib/raftstorm-seed"
"""The directory in which volumes are mounted while they are filled, or copied to the FUSE disk."""
COPY_TO_DISK: Final = f"[ ! -d {_SEED} ] || cp -a {_SEED}/* {IMAGE.data}/"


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


class _Storage(Enum):
    """What a container gets in place of a mount."""

    FRESH_VOLUME = auto()
    PART_OF_COPY = auto()
    """A path inside the fresh volume that replaces an enclosing directory."""
    FILE_COPY = auto()
    """No mount, but a file in the container itself."""
    READ_ONLY_BIND = auto()
    """The original, or the fresh volume of another mount with the same host path."""


class Volumes:
    """The volumes of one compose run. Every `name` is that of a service.

    `resource_name` turns a short name into one that is unique to the run."""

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
        data_binds = [bind for bind in self._all_binds if bind.target == self._data_directory]
        if faulty_disks:
            data_binds += filter(project.holds_node_data, self._binds_of(project.nodes))
        self._bind_tree = _BindTree(self._all_binds, data_sources={bind.source for bind in data_binds})
        self._disk_paths: dict[str, str] = {}
        """By `_storage_key`, where `move_to_disk` has put a volume."""
        self._engine_paths: dict[str, str] = {}
        """By `_storage_key`, where the engine keeps what `copy_directories` has copied."""
        self._fresh_volumes: dict[str, _FreshVolume] = {}
        """By `_storage_key`, the fresh volume that replaces a mount."""
        for name in project.services:
            for volume in self._stored_as(_Storage.FRESH_VOLUME, name):
                fresh = _FreshVolume(resource_name(f"volume-{len(self._fresh_volumes)}"), name)
                self._fresh_volumes.setdefault(_storage_key(name, volume), fresh)

    def _binds_of(self, names: Iterable[str]) -> list[Volume]:
        return [volume for name in names for volume in self._by_service[name] if volume.kind == "bind"]

    # Step 1: choose the storage.

    def _storage(self, name: str, volume: Volume) -> _Storage:
        if volume.kind == "volume":
            return _Storage.FRESH_VOLUME
        if volume.kind == "inline":  # a config or secret whose text is in the compose file
            return _Storage.FILE_COPY
        # The rest are bind mounts.
        if self._bind_tree.enclosing_root(volume):
            return _Storage.PART_OF_COPY
        if not os.path.exists(volume.source):
            return _Storage.FRESH_VOLUME
        if volume.copied:  # it is writable, or has `z` or `Z`, whose relabelling could lock other containers out
            if os.path.isdir(volume.source):
                return _Storage.FRESH_VOLUME
            if os.path.isfile(volume.source) and not self._project.services[name].host_options.get("read_only"):
                return _Storage.FILE_COPY
        return _Storage.READ_ONLY_BIND

    def _stored_as(self, storage: _Storage, name: str) -> list[Volume]:
        return [volume for volume in self._by_service[name] if self._storage(name, volume) is storage]

    def _starts_with_host_files(self, volume: Volume) -> bool:
        return volume.kind == "bind" and os.path.isdir(volume.source) and volume.target != self._data_directory

    def copied_directories(self, name: str) -> list[str]:
        """Returns the host directories of which a service gets a copy."""
        volumes = self._stored_as(_Storage.FRESH_VOLUME, name)
        return [volume.source for volume in volumes if self._starts_with_host_files(volume)]

    def _mounted_volumes(self, name: str) -> list[Volume]:
        volumes = [*self._by_service[name], *self._written_below(name)]
        return [volume for volume in volumes if self._storage(name, volume) is not _Storage.FILE_COPY]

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

    def _direct_mount(self, name: str, volume: Volume, *, read_only: bool) -> Mount:
        """Mounts the volume's replacement if it has one, or else the original, which is always read-only."""
        replacement = self._fresh_volumes.get(_storage_key(name, volume))
        if replacement is None:
            return Mount(volume.target, volume.source, "bind", read_only=True)
        # A copied directory hides the image's content, like the bind mount that it replaces.
        no_copy = volume.no_copy or self._starts_with_host_files(volume)
        return Mount(volume.target, replacement.name, read_only=read_only, no_copy=no_copy, labels=self._labels)

    # Step 2: reserve places on the FUSE disks.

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

    # Step 3: seed the fresh volumes.

    def _binds_to_fill(self, name: str) -> list[Volume]:
        """Returns the bind mounts whose replacements are filled through this service's container, each once."""
        binds = {bind.source: bind for bind in self._stored_as(_Storage.FRESH_VOLUME, name) if bind.kind == "bind"}
        return [bind for bind in binds.values() if self._fresh_volumes[_storage_key(name, bind)].filled_by == name]

    def needs_seeding(self, name: str) -> bool:
        return bool(self._binds_to_fill(name))

    def seed_mounts(self, name: str) -> list[Mount]:
        """Returns the mounts of the container that seeds a service's volumes."""
        outermost = [volume for volume in self._mounted_volumes(name) if not self._bind_tree.enclosing_root(volume)]
        mounts = [self._direct_mount(name, volume, read_only=False) for volume in outermost]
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
            if self._starts_with_host_files(volume):
                _upload(client, container, replace(volume, target=place))
            _create_directories(client, container, missing)
            self._engine_paths[key] = client.api.inspect_volume(self._fresh_volumes[key].name)["Mountpoint"]

    # Step 4: mount.

    def mounts(self, name: str) -> list[Mount]:
        """Returns the mounts of the container that runs a service."""
        return [self._final_mount(name, volume) for volume in self._mounted_volumes(name)]

    def _final_mount(self, name: str, volume: Volume) -> Mount:
        if root := self._bind_tree.enclosing_root(volume):
            root_key = _storage_key(name, root)
            root_copy = self._disk_paths.get(root_key) or self._engine_paths[root_key]
            return Mount(volume.target, _rebase(volume, root, root_copy), "bind", read_only=volume.read_only)
        if disk_path := self._disk_paths.get(_storage_key(name, volume)):
            return Mount(volume.target, disk_path, "bind", read_only=volume.read_only)
        return self._direct_mount(name, volume, read_only=volume.read_only)

    def data_mounts(self, name: str) -> list[Mount]:
        """Returns the mounts that contain a node's data directory. Raises BadInput if they are not the node's own."""
        directory = Path(self._data_directory or "/")
        holding = [volume for volume in self._by_service[name] if directory.is_relative_to(volume.target)]
        if not all(map(self._project.holds_node_data, holding)):
            raise BadInput(
                f"{directory} of {name} cannot be emptied, because it is read-only or shared by several nodes."
            )
        return [mount for mount in self.mounts(name) if directory.is_relative_to(mount["Target"])]

    # Step 5: copy single files.

    def copy_files(self, client: docker.DockerClient, name: str, container: str) -> None:
        """Raises BadInput or DockerException."""
        for volume in self._stored_as(_Storage.FILE_COPY, name):
            _upload(client, container, volume)

    def save_files(self, client: docker.DockerClient, name: str, container: str) -> dict[str, bytes]:
        """Returns an archive of each file that `copy_files` copied, by path, since the server may have changed it."""
        targets = [volume.target for volume in self._stored_as(_Storage.FILE_COPY, name)]
        return {target: b"".join(client.api.get_archive(container, target)[0]) for target in targets}

    def restore_files(self, client: docker.DockerClient, name: str, container: str, saved: Mapping[str, bytes]) -> None:
        self.copy_files(client, name, container)  # creates the parent directories
        for target, archive in saved.items():
            client.api.put_archive(container, os.path.dirname(target), archive)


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
