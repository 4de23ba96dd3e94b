"""Tests marked `docker` need an engine and the node image. Where either cannot be had they are skipped, with the reason
that a user would be told; the image is built by the first process that wants it, while the others wait."""

from __future__ import annotations

import gc
from collections.abc import Generator, Iterator
from functools import cache
from pathlib import Path
from uuid import uuid4

import docker
import pytest
from hypothesis import settings
from xdist.remote import Producer
from xdist.scheduler import Scheduling

from raftstorm.harness.cluster.docker.image import ensure
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.run.runtime_tuning import tune_process
from tests.order import FromBothEnds, arrange, give_way, workers

pytest_plugins = ["tests.browser"]  # its fixtures

# How long an example takes says what else the machine does. Examples are the same every time: a change that breaks
# something is told from one that does not, and `--hypothesis-seed=1`, or another number, looks for others.
settings.register_profile("raftstorm", deadline=None, derandomize=True)
settings.load_profile("raftstorm")


def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> Scheduling | None:
    """For `--dist loadfile`, which is the default here."""
    return FromBothEnds(config, log) if config.getvalue("dist") == "loadfile" else None


def pytest_xdist_auto_num_workers() -> int:
    return workers()


def pytest_configure(config: pytest.Config) -> None:
    tune_process()
    if (worker := getattr(config, "workerinput", None)) is not None:
        give_way(worker["workerid"])


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """What is collected stays until the end: to look for garbage in it takes a third of the time."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    arrange(items)


@pytest.fixture
def in_a_folder_of_its_own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """For commands that write below the folder in which they are started."""
    monkeypatch.chdir(tmp_path)


@cache
def image_or_reason() -> tuple[str | None, str]:
    try:
        return ensure(lambda line: None), ""
    except CannotRun as error:
        return None, str(error)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Before any fixture: those of a module bring clusters up."""
    if item.get_closest_marker("docker") is not None:
        image, reason = image_or_reason()
        if image is None:
            pytest.skip(reason)


@pytest.fixture(scope="session")
def node_image() -> str:
    """The node image's name. For tests marked `docker`."""
    image, reason = image_or_reason()
    if image is None:
        pytest.skip(reason)
    return image


@pytest.fixture
def name() -> str:
    """Of a run that is this test's own."""
    return f"test-{uuid4().hex[:8]}"


@pytest.fixture
def engine() -> Iterator[docker.DockerClient]:
    """For tests marked `docker`."""
    client = docker.from_env()
    yield client
    client.close()
