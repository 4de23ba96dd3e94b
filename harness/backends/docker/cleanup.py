"""Removes the Docker resources that runs left behind, for `raftstorm clean` and at the start of every run.

Resources are identified by their labels, so nothing else is touched. Clusters whose owner is alive or unknown are
removed only with `force`. A cluster left by --keep is removed by its own user's `raftstorm clean`, but neither by the
next run nor, without `force`, by another user of the engine.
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

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.backends.docker.engine import (
    IMAGE_LABEL,
    KEEP_LABEL,
    OWNER_LABEL,
    RUN_LABEL,
    USER_LABEL,
    connect,
    engine_errors,
)
from raftstorm.harness.backends.docker.podman_workarounds import name_and_version
from raftstorm.harness.backends.docker.shared_fuse_mounts import unmount
from raftstorm.harness.backends.owner_process import alive, user
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.backend import Cleanup

_THREADS: Final = 8
_FIRST_WITHOUT_DEADLOCK: Final = 23
_TIMEOUT_S: Final = 20.0
_RETRY_INTERVAL_S: Final = 0.1

LabelFilter = Callable[[Mapping[str, str]], bool]
"""A predicate that selects resources by their labels."""


@dataclass
class CleanupResult:
    """The names of the removed resources."""

    containers: list[str] = field(default_factory=list)
    networks: list[str] = field(default_factory=list)
    volumes: list[str] = field(default_factory=list)

    def __bool__(self) -> bool:
        return bool(self.containers or self.networks or self.volumes)


def _has_ended(labels: Mapping[str, str]) -> bool:
    return OWNER_LABEL in labels and not alive(labels[OWNER_LABEL])


def _is_kept_by_other(labels: Mapping[str, str]) -> bool:
    return _has_ended(labels) and KEEP_LABEL in labels and labels.get(USER_LABEL) != user()


def _abandoned(labels: Mapping[str, str]) -> bool:
    return _has_ended(labels) and not _is_kept_by_other(labels)


def _crashed(labels: Mapping[str, str]) -> bool:
    return _abandoned(labels) and KEEP_LABEL not in labels


def clean(*, force: bool = False, images: bool = False) -> Cleanup:
    """Removes the leftovers of earlier runs.

    `force` also removes active clusters, and `images` also removes outdated node images. Raises CannotRun."""
    try:
        client = connect()
    except CannotRun as error:
        if images:
            return Cleanup(errors=[str(error)])
        return Cleanup(warnings=[f"Only local clusters were searched for leftovers. {error}"])
    with closing(client):
        result = remove(client, (lambda labels: True) if force else _abandoned)
        by_kind = {"container": result.containers, "network": result.networks, "volume": result.volumes}
        by_kind["image"] = _remove_old_images(client) if images else []
        remaining = [] if force else _labels_of_containers(client)
        return Cleanup(
            removed=[f"{plural(len(names), kind)}: {', '.join(names)}" for kind, names in by_kind.items() if names],
            in_use=sorted({labels[RUN_LABEL] for labels in remaining if not _is_kept_by_other(labels)}),
            kept_by_others=sorted({_run_and_user(labels) for labels in remaining if _is_kept_by_other(labels)}),
        )


def clean_crashed(client: docker.DockerClient) -> CleanupResult:
    """Removes clusters whose harness was killed. Every run on Docker does this first."""
    return remove(client, _crashed)


def leftovers(client: docker.DockerClient) -> list[str]:
    """Returns the names of runs that still have Docker resources but no harness process."""
    with engine_errors("list leftover resources"):
        resources = [
            *client.api.containers(all=True, filters={"label": RUN_LABEL}),
            *client.api.networks(filters={"label": RUN_LABEL}),
            *(client.api.volumes(filters={"label": RUN_LABEL})["Volumes"] or []),
        ]
    return sorted({resource["Labels"][RUN_LABEL] for resource in _select(resources, _abandoned)})


def remove_run(client: docker.DockerClient, name: str) -> CleanupResult:
    """Removes all Docker resources of one run. Raises CannotRun."""
    return remove(client, lambda labels: True, run=name)


def remove(client: docker.DockerClient, matches: LabelFilter, *, run: str | None = None) -> CleanupResult:
    """Removes matching resources until none is left. Raises CannotRun.

    One pass is not enough: the engine may still be creating resources for a harness that was killed.
    """
    filters = {"label": RUN_LABEL if run is None else f"{RUN_LABEL}={run}"}
    cleaned, deadline_s = CleanupResult(), time.monotonic() + _TIMEOUT_S
    with engine_errors("remove a cluster"):
        while True:
            try:
                if not _sweep(client, matches, filters, cleaned):
                    return cleaned
            except docker.errors.APIError:  # such as a network that a container has just joined
                if time.monotonic() > deadline_s:
                    raise
                time.sleep(_RETRY_INTERVAL_S)


def _sweep(client: docker.DockerClient, matches: LabelFilter, filters: dict[str, Any], cleaned: CleanupResult) -> bool:
    """Removes containers, then networks and volumes, and adds them to `cleaned`. Returns True if any were found."""
    api = client.api
    containers = _select(api.containers(all=True, filters=filters), matches)
    for batch in _removal_batches(client, containers):
        names = [container["Names"][0].lstrip("/") for container in batch]
        _remove_in_parallel(partial(_remove_container, client), names)
        cleaned.containers += sorted(names)

    networks = _select(api.networks(filters=filters), matches)
    volumes = _select(api.volumes(filters=filters)["Volumes"] or [], matches)
    with ThreadPoolExecutor(1) as thread:
        unmounting = thread.submit(unmount, client, volumes)
        _remove_in_parallel(api.remove_network, [network["Id"] for network in networks])
    cleaned.networks += sorted(network.get("Name") or network["Id"] for network in networks)
    unmounting.result()
    _remove_in_parallel(partial(api.remove_volume, force=True), [volume["Name"] for volume in volumes])
    cleaned.volumes += sorted(volume["Name"] for volume in volumes)
    return bool(containers or networks or volumes)


def _removal_batches(client: docker.DockerClient, containers: list[Mapping[str, Any]]) -> list[list[Mapping[str, Any]]]:
    """Splits containers into groups that can safely be removed at the same time."""
    if not containers or not _may_deadlock(client):
        return [containers]
    one_by_one = [[container] for container in containers if _is_connected(container)]
    unconnected = [container for container in containers if not _is_connected(container)]
    return [*one_by_one, unconnected]


def _may_deadlock(client: docker.DockerClient) -> bool:
    """Returns True if the engine can hang for good when two containers leave a network at the same time.

    https://github.com/moby/moby/pull/42545 fixes that in Engine 23. Debian 12 has Engine 20.10 without the fix."""
    name, _, version = name_and_version(client).partition(" ")
    major = version.partition(".")[0]
    return name == "Docker" and major.isdecimal() and int(major) < _FIRST_WITHOUT_DEADLOCK


def _is_connected(container: Mapping[str, Any]) -> bool:
    return bool((container.get("NetworkSettings") or {}).get("Networks"))


def _select(resources: Iterable[Mapping[str, Any]], matches: LabelFilter) -> list[Mapping[str, Any]]:
    return [resource for resource in resources if matches(resource["Labels"] or {})]


def _remove_in_parallel(remove_one: Callable[[str], object], identifiers: list[str]) -> None:
    def remove_if_present(identifier: str) -> None:
        with suppress(docker.errors.NotFound):
            remove_one(identifier)

    with ThreadPoolExecutor(_THREADS) as threads:
        list(threads.map(remove_if_present, identifiers))  # reading the results raises their errors


def _remove_container(client: docker.DockerClient, name: str) -> None:
    try:
        client.api.remove_container(name, force=True, v=True)
    except docker.errors.APIError as error:
        if error.status_code != 409:
            raise
        client.api.wait(name, condition="removed")  # another process is already removing it


def _labels_of_containers(client: docker.DockerClient) -> list[Mapping[str, str]]:
    with engine_errors("list the containers of runs"):
        containers = client.api.containers(all=True, filters={"label": RUN_LABEL})
    return [container["Labels"] for container in containers]


def _run_and_user(labels: Mapping[str, str]) -> str:
    return f"{labels[RUN_LABEL]}, by {labels.get(USER_LABEL, 'an unknown user')}"


def _remove_old_images(client: docker.DockerClient) -> list[str]:
    """Removes all node images except the current one, its variants, and those that a container still uses."""
    from raftstorm.harness.backends.docker.image import REPOSITORY, default_tag

    removed = []
    with engine_errors("remove old images"):
        for image in client.images.list(name=REPOSITORY, filters={"label": f"{IMAGE_LABEL}=node"}):
            for tag in image.tags:
                if not tag.startswith(default_tag()):
                    with suppress(docker.errors.APIError):
                        client.images.remove(tag)
                        removed.append(tag)
    return sorted(removed)
