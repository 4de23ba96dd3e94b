"""Builds the node image if it is missing, one build at a time on a machine."""

from __future__ import annotations

import fcntl
import io
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final

import docker

from raftstorm.harness.backends.docker.engine import connect, engine_errors
from raftstorm.harness.backends.docker.image.base import find_base, present
from raftstorm.harness.backends.docker.image.bootstrap import Progress
from raftstorm.harness.backends.docker.image.context import BuildContext, build_context, copy_context, variant_context
from raftstorm.harness.backends.private_temp_directory import ensure_private_directory
from raftstorm.harness.errors import BadInput, CannotRun

REPOSITORY: Final = "raftstorm/node"
_LAST_LINES: Final = 3
_STEP: Final = "step: "
_COLOURS: Final = re.compile(r"\x1b\[[0-9;]*m")


def default_tag() -> str:
    """Returns the tag of this installation's node image, which may not be built yet."""
    return _tag(build_context())


def ensure(
    progress: Progress,
    client: docker.DockerClient | None = None,
    *,
    packages: Sequence[str] = (),
    announce: Callable[[str], object] = lambda _line: None,
    advice: str = "",
) -> str:
    """Builds the node image with these extra packages if it is missing, and returns its tag. Raises CannotRun.

    `announce` receives the reason for the delay, with `advice`, and then each step once."""
    context = build_context()
    tag = _tag(context, packages)
    with _client(client) as engine:
        if present(engine, tag):
            return tag
        announce(f"Building the node image. This happens once, and can take a few minutes. {advice}".strip())
        progress = _announcing(lambda step: announce(f"  {step}"), progress)
        with _build_lock(progress):
            if not present(engine, _tag(context)):  # another process may have built it while this one waited
                _build(engine, context, _tag(context), find_base(engine, progress), progress)
            if not present(engine, tag):
                _build(engine, variant_context(packages), tag, _tag(context), progress)
    return tag


def ensure_copy(
    source: Path, base: str, progress: Progress, client: docker.DockerClient, announce: Callable[[str], object]
) -> str:
    """Returns the image for a copy of the node, which its Dockerfile builds on `base`. Raises BadInput or CannotRun."""
    context = copy_context(source)
    if context is None:
        return base
    tag = f"{base}-{context.digest}"
    dockerfile = source / "Dockerfile"
    with _build_lock(progress):
        if not present(client, tag):
            announce(f"Building {dockerfile}.")
            _build(client, context, tag, base, progress, name=str(dockerfile))
    layers = client.images.get(tag).attrs["RootFS"]["Layers"]
    if not {*client.images.get(base).attrs["RootFS"]["Layers"]} <= {*layers}:
        raise BadInput(f"{dockerfile} must build on the fault injection tools: use `ARG BASE` and `FROM ${{BASE}}`.")
    return tag


def build(progress: Progress, *, base: str | None = None, packages: Sequence[str] = ()) -> str:
    """Rebuilds the node image using the layer cache, and returns its tag. Raises BadInput or CannotRun."""
    context = build_context()
    tag = _tag(context, packages)
    progress = _announcing(progress)
    with _client(None) as client, _build_lock(progress):
        if base is not None and not present(client, base):
            raise BadInput(f"The base image {base} was not found: pull or import it first.")
        _build(client, context, _tag(context), base or find_base(client, progress), progress)
        if packages:
            _build(client, variant_context(packages), tag, _tag(context), progress)
    return tag


def require(tag: str, client: docker.DockerClient | None = None) -> str:
    """Returns the tag if the image exists. Raises BadInput otherwise."""
    with _client(client) as engine:
        if present(engine, tag):
            return tag
    raise BadInput(f"The image {tag} was not found: build or pull it, or omit --image to use raftstorm's own.")


def _announcing(announce: Callable[[str], object], progress: Progress = lambda _step: None) -> Progress:
    """Returns a callback that passes every call to `progress`, but only a new step to `announce`."""
    announced: set[str] = set()

    def report(step: str) -> None:
        progress(step)
        if step not in announced:
            announced.add(step)
            announce(step)

    return report


@contextmanager
def _client(given: docker.DockerClient | None) -> Iterator[docker.DockerClient]:
    """Yields the given Docker client, or a temporary one if there is none."""
    if given is not None:
        yield given
    else:
        with closing(connect()) as own:
            yield own


def _tag(context: BuildContext, packages: Sequence[str] = ()) -> str:
    variant = f"-{variant_context(packages).digest}" if packages else ""
    return f"{REPOSITORY}:{context.digest}{variant}"


def _build(
    client: docker.DockerClient,
    context: BuildContext,
    tag: str,
    base: str,
    progress: Progress,
    name: str = "The node image",
) -> None:
    step = f"building {tag} on {base}"
    progress(step)
    # The base is local, so no login is needed. The library offers no public way to keep it from running every
    # credential helper in the user's configuration, any of which may fail or prompt.
    vars(client.api)["_set_auth_headers"] = lambda headers: None
    with engine_errors("build the node image"):
        lines: Any = client.api.build(
            fileobj=io.BytesIO(context.tar()),
            custom_context=True,
            tag=tag,
            buildargs={"BASE": base},
            rm=True,
            forcerm=True,
            decode=True,
        )
        _follow(lines, step, progress, name)


def _follow(lines: Iterator[dict[str, Any]], step: str, progress: Progress, name: str) -> None:
    """Reports the steps that the Dockerfile prints. Raises CannotRun with the last lines if the build fails."""
    output: list[str] = []
    for line in lines:
        for text in _COLOURS.sub("", str(line.get("stream", ""))).splitlines():
            if text.startswith(_STEP):
                step = text.removeprefix(_STEP)
            elif text.strip():
                output.append(text.strip())
            progress(step)
        if "error" in line:
            last = " / ".join(output[-_LAST_LINES:])
            raise CannotRun(f"{name} could not be built: {line['error']} (after: {last}).")


@contextmanager
def _build_lock(progress: Progress) -> Iterator[None]:
    """Holds a per-user file lock while an image is built. The kernel releases the lock if the process dies."""
    with (ensure_private_directory() / "image.lock").open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            progress("waiting: another process is building the node image")
            fcntl.flock(file, fcntl.LOCK_EX)
        yield
