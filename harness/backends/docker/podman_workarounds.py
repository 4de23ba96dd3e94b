"""Workarounds for the differences between Podman's API and Docker's."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import docker
import docker.errors
import requests

from raftstorm.harness.backends.docker.engine import engine_errors

_PODMAN_FIELDS: Final = {
    "cpu_period": ("cpu", "period"),
    "cpu_quota": ("cpu", "quota"),
    "mem_limit": ("memory", "limit"),
    "memswap_limit": ("memory", "swap"),
}


def name_and_version(client: docker.DockerClient) -> str:
    """Returns a description such as `Docker 28.3.0`. Raises CannotRun."""
    with engine_errors("report its version"):
        return f"{'Podman' if is_podman(client) else 'Docker'} {client.version()['Version']}"


def is_podman(client: docker.DockerClient) -> bool:
    """Returns True if the engine lists Podman among its components."""
    return any(part["Name"].startswith("Podman") for part in client.version().get("Components") or ())


def limit(client: docker.DockerClient, container: str, **limits: Any) -> None:
    """Applies resource limits, given as docker-py's `update_container` arguments, on Docker or Podman.

    Raises DockerException."""
    try:
        client.api.update_container(container, **limits)
    except docker.errors.NotFound:
        if not is_podman(client):
            raise
        _limit_by_podman(client, container, limits)


def _limit_by_podman(client: docker.DockerClient, container: str, limits: Mapping[str, int]) -> None:
    """Applies resource limits through Podman's native API, which older Podman versions require.

    It uses the same socket as the Docker API."""
    resources: dict[str, dict[str, int]] = {}
    for name, (kind, field) in _PODMAN_FIELDS.items():
        if name in limits:
            resources.setdefault(kind, {})[field] = limits[name]
    url = f"{client.api.base_url}/v4.3.0/libpod/containers/{container}/update"
    try:
        client.api.post(url, json=resources, timeout=client.api.timeout).raise_for_status()
    except requests.HTTPError as error:
        docker.errors.create_api_error_from_http_exception(error)
