"""Removes what runs left on this machine: for `raftstorm clean`, and at the beginning of every run.

Everything that a run creates in Docker has its name and its owner (harness.cluster.owner) as labels, and everything of
a local cluster is known by the run's folder (harness.cluster.local), so nothing else is ever touched. A cluster whose
owner is still alive is in use and stays, unless `force` is set. So does one without an owner's label, since raftstorm
did not create it. A cluster that was left up on purpose (--keep) is removed by `raftstorm clean`, not by the next run.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

import docker
import docker.errors

from raftstorm.harness.cluster.docker.engine import IMAGE_LABEL, KEEP_LABEL, OWNER_LABEL, RUN_LABEL, connect, told
from raftstorm.harness.cluster.docker.shared_mounts import unmount
from raftstorm.harness.cluster.local import folders
from raftstorm.harness.cluster.owner import alive
from raftstorm.harness.errors import CannotRun

_AT_ONCE: Final = 8
_PATIENCE_S: Final = 20.0
_AGAIN_S: Final = 0.1

Chosen = Callable[[Mapping[str, str]], bool]
"""Whether to remove the thing with these labels."""


@dataclass
class Cleaned:
    """Names of what was removed, and of runs whose cluster is in use and stayed."""

    containers: list[str] = field(default_factory=list)
    networks: list[str] = field(default_factory=list)
    volumes: list[str] = field(default_factory=list)
    images: list[str] = field(default_factory=list)
    local: list[str] = field(default_factory=list)
    in_use: list[str] = field(default_factory=list)
    engine: str = ""
    """Why Docker was not searched, if it was not."""

    def __bool__(self) -> bool:
        return bool(self.containers or self.networks or self.volumes or self.images or self.local)


def clean(*, force: bool = False, images: bool = False) -> Cleaned:
    """Removes the leftovers of all runs, including clusters left up by --keep. `force`: also clusters in use; `images`:
    also node images of former versions. Raises CannotRun."""
    cleaned = Cleaned(local=folders.remove_all(folders.abandoned() + (folders.in_use() if force else [])))
    if not force:
        cleaned.in_use = [folder.name for folder in folders.in_use()]
    try:
        client = connect()
    except CannotRun as error:
        if images:
            raise
        cleaned.engine = str(error)
        return cleaned
    with closing(client):
        _add(cleaned, remove(client, (lambda labels: True) if force else _abandoned))
        if not force:
            cleaned.in_use += _in_use(client)
        if images:
            cleaned.images = _remove_old_images(client)
    return cleaned


def _add(cleaned: Cleaned, more: Cleaned) -> None:
    cleaned.containers, cleaned.networks, cleaned.volumes = more.containers, more.networks, more.volumes


def clean_crashed(client: docker.DockerClient) -> Cleaned:
    """Removes clusters whose harness was killed. Every run on Docker does this first."""
    return remove(client, _crashed)


def leftovers(client: docker.DockerClient) -> list[str]:
    """Runs that left something behind and whose harness is gone."""
    with told("list what runs have left"):
        things = [
            *client.api.containers(all=True, filters={"label": RUN_LABEL}),
            *client.api.networks(filters={"label": RUN_LABEL}),
            *(client.api.volumes(filters={"label": RUN_LABEL})["Volumes"] or []),
        ]
    return sorted({thing["Labels"][RUN_LABEL] for thing in _chosen(things, _abandoned)})


def remove_run(client: docker.DockerClient, name: str) -> Cleaned:
    """Removes everything of one run. Raises CannotRun if something is left."""
    return remove(client, lambda labels: True, run=name)


def remove(client: docker.DockerClient, chosen: Chosen, *, run: str | None = None) -> Cleaned:
    """Repeats until nothing more is found: the engine may still be creating things for a harness that was killed, and
    another process may be removing the same. Raises CannotRun."""
    filters = {"label": RUN_LABEL if run is None else f"{RUN_LABEL}={run}"}
    cleaned, last_s = Cleaned(), time.monotonic() + _PATIENCE_S
    with told("remove a cluster"):
        while True:
            try:
                if not _sweep(client, chosen, filters, cleaned):
                    return cleaned
            except docker.errors.APIError:  # such as a network that a container has just joined
                if time.monotonic() > last_s:
                    raise
                time.sleep(_AGAIN_S)


def _sweep(client: docker.DockerClient, chosen: Chosen, filters: dict[str, Any], cleaned: Cleaned) -> bool:
    """Removes containers first, with their anonymous volumes, then what they used. Returns whether there was
    anything."""
    api = client.api
    containers = _chosen(api.containers(all=True, filters=filters), chosen)
    cleaned.containers += _each(containers, "Names", partial(_remove_container, client))
    networks = _chosen(api.networks(filters=filters), chosen)
    cleaned.networks += _each(networks, "Id", api.remove_network)
    volumes = _chosen(api.volumes(filters=filters)["Volumes"] or [], chosen)
    unmount(client, volumes)
    cleaned.volumes += _each(volumes, "Name", partial(api.remove_volume, force=True))
    return bool(containers or networks or volumes)


def _chosen(things: Iterable[Mapping[str, Any]], chosen: Chosen) -> list[Mapping[str, Any]]:
    return [thing for thing in things if chosen(thing["Labels"] or {})]


def _each(things: list[Mapping[str, Any]], key: str, remove_one: Callable[[str], object]) -> list[str]:
    """Removes all of them in parallel and returns their names, including those that disappeared by themselves."""

    def remove_it(thing: Mapping[str, Any]) -> str:
        identity = thing[key]
        name = identity[0].lstrip("/") if isinstance(identity, list) else identity
        with suppress(docker.errors.NotFound):
            remove_one(name)
        return str(thing.get("Name") or name)

    if not things:
        return []
    with ThreadPoolExecutor(_AT_ONCE) as threads:
        return sorted(threads.map(remove_it, things))


def _remove_container(client: docker.DockerClient, name: str) -> None:
    try:
        client.api.remove_container(name, force=True, v=True)
    except docker.errors.APIError as error:
        if error.status_code != 409:
            raise
        client.api.wait(name, condition="removed")  # "removal is already in progress": somebody else's


def _abandoned(labels: Mapping[str, str]) -> bool:
    return OWNER_LABEL in labels and not alive(labels[OWNER_LABEL])


def _crashed(labels: Mapping[str, str]) -> bool:
    return _abandoned(labels) and KEEP_LABEL not in labels


def _in_use(client: docker.DockerClient) -> list[str]:
    with told("list the containers of runs"):
        containers = client.api.containers(all=True, filters={"label": RUN_LABEL})
    return sorted({container["Labels"][RUN_LABEL] for container in containers})


def _remove_old_images(client: docker.DockerClient) -> list[str]:
    """Removes all node images except the current one, its variants, and those that a container still uses."""
    from raftstorm.harness.cluster.docker.image import REPOSITORY, default_tag

    removed = []
    with told("remove old images"):
        for image in client.images.list(name=REPOSITORY, filters={"label": f"{IMAGE_LABEL}=node"}):
            for tag in image.tags:
                if not tag.startswith(default_tag()):
                    with suppress(docker.errors.APIError):
                        client.images.remove(tag)
                        removed.append(tag)
    return sorted(removed)
