"""Finds, pulls or bootstraps the Debian base of the node image."""

from __future__ import annotations

import warnings
from collections.abc import Callable
from typing import Any, Final

import docker
import docker.auth
import docker.errors

from raftstorm.harness.backends.docker.engine import IMAGE_LABEL, engine_errors
from raftstorm.harness.backends.docker.image.bootstrap import Progress, bootstrapped
from raftstorm.harness.backends.docker.image.context import node_packages
from raftstorm.harness.errors import CannotRun

PREFERRED: Final = "debian:bookworm-slim"
BOOTSTRAPPED: Final = "raftstorm/base:bookworm"


def find_base(client: docker.DockerClient, progress: Progress) -> str:
    """Makes a base image available and returns its name. Raises CannotRun."""
    for name in (PREFERRED, BOOTSTRAPPED):
        if present(client, name):
            return name
    try:
        pull(client, PREFERRED, lambda _line: progress(f"pulling {PREFERRED}"))
        return PREFERRED
    except CannotRun as pull_error:
        progress(f"building the base from Debian packages instead. {pull_error}")
        try:
            _bootstrap(client, progress)
        except CannotRun as error:
            raise CannotRun(f"{pull_error} {error}") from error
    return BOOTSTRAPPED


def present(client: docker.DockerClient, name: str) -> bool:
    with engine_errors(f"look for the image {name}"):
        try:
            client.images.get(name)
        except docker.errors.ImageNotFound:
            return False
    return True


def _bootstrap(client: docker.DockerClient, progress: Progress) -> None:
    changes = [f"LABEL {IMAGE_LABEL}=base", 'CMD ["/bin/sh"]']
    # Installing the node's packages in the same pass is much faster than in a container afterwards.
    with bootstrapped(progress, node_packages()) as stream, engine_errors("import the bootstrapped base image"):
        progress(f"importing {BOOTSTRAPPED}")
        # The whole name at once: Podman ignores a separate tag.
        response: Any = client.api.import_image(src=stream, repository=BOOTSTRAPPED, changes=changes)
    if "errorDetail" in str(response):
        raise CannotRun(f"Docker could not import the bootstrapped base image: {response}.")


# Pulls images from registries. Like the docker command, it pulls anonymously if the credential helper is broken.


def pull(
    client: docker.DockerClient, name: str, progress: Callable[[str], object], *, platform: str | None = None
) -> None:
    """Pulls an image. Raises CannotRun with the registry's reason."""
    progress(f"pulling {name}")
    login, problem = credentials(name)
    try:
        with engine_errors(f"pull the image {name}"):
            for event in client.api.pull(name, stream=True, decode=True, platform=platform, auth_config=login):
                if "error" in event:  # the response has begun, so its status is 200
                    raise docker.errors.DockerException(event["error"])
                progress(f"{name}: {event.get('status', '')} {event.get('progress', '')}")
    except CannotRun as error:
        if problem is None:
            raise
        raise CannotRun(f"{error} It did not log in, because the credential helper failed: {problem}.") from error


def credentials(name: str) -> tuple[dict[str, Any], str | None]:
    """Returns the user's login for an image's registry, which may be empty, and the reason if it cannot be read."""
    with engine_errors(f"pull the image {name}"):
        registry, _ = docker.auth.resolve_repository_name(name)
    try:
        with warnings.catch_warnings(action="ignore"):  # the library warns of a missing helper, and then raises
            return dict(docker.auth.load_config().resolve_authconfig(registry) or {}), None
    except (docker.errors.DockerException, OSError, ValueError, LookupError, TypeError) as error:  # any output
        return {}, " ".join(str(error.__cause__ or error).split()).rstrip(".")
