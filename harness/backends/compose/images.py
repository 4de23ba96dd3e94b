"""Builds or pulls the images of a compose project."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from hashlib import sha256
from pathlib import Path
from typing import Any, Final, NamedTuple

import docker

from raftstorm.harness.backends.compose import cli
from raftstorm.harness.backends.compose.project import Project
from raftstorm.harness.backends.compose.service_definition import Service
from raftstorm.harness.backends.docker.engine import connect
from raftstorm.harness.backends.docker.image.base import pull
from raftstorm.harness.backends.docker.image.platforms import find_image
from raftstorm.harness.backends.search_cache import BUILDS_VARIABLE, RECORDED_IMAGES, SEARCH_CACHE, once_per_search
from raftstorm.harness.backends.source_digest import RESULTS, DockerIgnore, digest_of, digest_of_files
from raftstorm.harness.errors import CannotRun

BUILD_REPOSITORY: Final = "raftstorm/compose"
"""Builds get tags in this repository, so that they never replace an image that the user's own stack runs."""

Image = Mapping[str, Any]
"""The output of `docker image inspect`."""


class Upgrade(NamedTuple):
    """The image of `--upgrade-to`, and the nodes that it applies to."""

    tag: str
    image: Image
    nodes: Sequence[str]


def prepare_upgrade(project: Project, tag: str, nodes: Sequence[str], progress: Callable[[str], object]) -> Upgrade:
    """Pulls the new image if it is missing. Raises CannotRun."""
    with closing(connect()) as client:
        return Upgrade(tag, _obtain(client, project.services[nodes[0]], tag, "missing", progress), nodes)


def prepare_images(project: Project, progress: Callable[[str], object]) -> dict[str, Image]:
    """Returns each service's image.

    Every command builds again, from cache, so that it never tests stale code. Raises CannotRun."""
    tags = (SEARCH_CACHE.get() or {}).get(RECORDED_IMAGES) or _build(project, progress)
    # A service may run an image that another one builds, and name it by that service's `image`.
    tag_by_image = {project.services[name].image: tag for name, tag in tags.items()}
    images: dict[str, Image] = {}
    with closing(connect()) as client:
        for name, service in project.services.items():
            tag = tags.get(name) or tag_by_image.get(service.image)
            assert tag or service.image, "Compose rejects a service with neither an image nor a build"
            policy = "never" if tag else service.pull_policy
            images[name] = _obtain(client, service, str(tag or service.image), policy, progress)
    return images


def source_digests(project: Project) -> dict[str, str]:
    """Returns the fields `sources` and `services` of a fingerprint, and `mounted`. The project's path is no part."""
    builds, services, files_of_mounts = {}, {}, set[str]()
    for name, service in project.services.items():
        if build := service.build:
            context = Path(build.get("context", "."))
            files = [digest_of_files(context, is_build_context=True), digest_of_files(_dockerfile(build))]
            builds[name] = [*files, *map(build.get, ("args", "target", "dockerfile_inline"))]
        mounts = {each.target: each.source if each.kind == "inline" else "" for each in service.volumes}
        mounts |= {each.target: digest_of_files(Path(each.source)) for each in service.volumes if each.kind == "bind"}
        files_of_mounts.update(filter(None, (mounts[each.target] for each in service.volumes if each.kind == "bind")))
        lifecycle = service.restart_policy, service.stop_signal, service.stop_grace_period_s, service.healthcheck
        services[name] = [service.entrypoint, service.command, service.environment, mounts, lifecycle]
    mounted = {"mounted": digest_of(sorted(files_of_mounts))} if files_of_mounts else {}
    return {"sources": digest_of(builds), "services": digest_of(services), **mounted}


def _dockerfile(build: Mapping[str, Any]) -> Path:
    return Path(build.get("context", "."), build.get("dockerfile", "Dockerfile"))


def dockerignore_advice(project: Project) -> list[str]:
    """Returns a sentence for each build context that includes our results."""
    advice = {}
    for build in filter(None, (service.build for service in project.services.values())):
        context = Path(build.get("context", ".")).resolve()
        if Path.cwd().is_relative_to(context):
            results = Path.cwd().relative_to(context) / RESULTS
            if not DockerIgnore(context).excludes(results / "runs"):
                file = os.path.relpath(context / ".dockerignore")
                advice[context] = (
                    f"Add the line `{results}` to {file}, so that stored runs do not slow down your builds."
                )
    return list(advice.values())


def image_volumes(image: Image) -> list[str]:
    return list(image["Config"].get("Volumes") or ())


def local_image_volumes(project: Project, name: str) -> list[str] | None:
    """Returns the VOLUME paths of a service's image, or None if it has not been pulled or built yet."""
    service = project.services[name]
    builders = [service, *(other for other in project.services.values() if other.image == service.image)]
    tag = next((_build_spec(other)["image"] for other in builders if other.build is not None), service.image)
    try:
        with closing(connect()) as client:
            image = find_image(client, str(tag), service.platform)
    except CannotRun:
        return None
    return None if image is None else image_volumes(image)


def _build_spec(service: Service) -> dict[str, Any]:
    """Returns a service definition that only builds. Its `image` is a tag that is derived from the build's settings."""
    spec: dict[str, Any] = {"build": {key: value for key, value in (service.build or {}).items() if key != "tags"}}
    spec |= {"platform": service.platform} if service.platform else {}
    return {**spec, "image": f"{BUILD_REPOSITORY}:{sha256(json.dumps(spec, sort_keys=True).encode()).hexdigest()[:12]}"}


def _build(project: Project, progress: Callable[[str], object]) -> dict[str, str]:
    """Runs each distinct build once, and returns the tags by service."""
    specs = {name: _build_spec(service) for name, service in project.services.items() if service.build is not None}
    if specs:
        builder: dict[str, str] = {}  # for each tag, the first service that builds it
        for name, spec in specs.items():
            builder.setdefault(spec["image"], name)
        secrets = {key: value for name in specs for key, value in project.services[name].build_secrets.items()}
        builds = {name: specs[name] for name in sorted(builder.values())}
        once_per_search(
            ("build", builds), lambda: _once_per_night(project, builds, lambda: cli.build(builds, progress, secrets))
        )
    return {name: spec["image"] for name, spec in specs.items()}


def _once_per_night(project: Project, builds: Mapping[str, Any], build: Callable[[], object]) -> None:
    """Builds, unless an earlier run of this night has built the present images from the present files."""
    if (directory := os.environ.get(BUILDS_VARIABLE)) is None:
        build()
        return
    sources = source_digests(project)["sources"]

    def note() -> Path:
        with closing(connect()) as client:
            images = [find_image(client, spec["image"], spec.get("platform")) for spec in builds.values()]
        return Path(directory, digest_of([builds, sources, [image and image["Id"] for image in images]]))

    if not note().exists():
        build()
        with suppress(OSError):
            note().touch()


def _obtain(
    client: docker.DockerClient, service: Service, tag: str, pull_policy: str | None, progress: Callable[[str], object]
) -> Image:
    """Returns an image for the service's platform, after pulling it if the policy says so. Raises CannotRun."""
    image = None if pull_policy == "always" else find_image(client, tag, service.platform)
    if image is None and pull_policy != "never":
        try:
            pull(client, tag, progress, platform=service.platform)
        except CannotRun as error:
            raise CannotRun(f"Service {service.name} cannot start. {error}") from error
        image = find_image(client, tag, service.platform)
    if image is not None:
        return image
    what = f"The image {tag} of service {service.name}" + (f" for {service.platform}" if service.platform else "")
    if pull_policy == "never":
        raise CannotRun(f"{what} is missing, and it is built locally or its pull_policy is 'never'.")
    raise CannotRun(f"{what} was pulled, but Docker offers another platform: choosing one needs Engine 28.1 or later.")


def remove_built_images(project: Project) -> None:
    """Removes the tags that `prepare_images` built for a project that will not run again. Raises CannotRun."""
    tags = {_build_spec(service)["image"] for service in project.services.values() if service.build is not None}
    with closing(connect()) as client:
        for tag in tags:
            with suppress(docker.errors.APIError):
                client.images.remove(tag)
