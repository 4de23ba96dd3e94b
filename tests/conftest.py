"""Shared fixtures and hooks.

Tests marked `docker` need an engine and the node image, and are skipped with a reason if either is unavailable. The
first worker that needs the image builds it while the others wait.
"""

from __future__ import annotations

import gc
import logging
from collections.abc import Generator, Iterator
from functools import cache
from pathlib import Path
from uuid import uuid4

import docker
import pytest
from hypothesis import settings

from raftstorm.harness import plugins
from raftstorm.harness.backends.docker.image import ensure
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.runtime_tuning import tune_process
from tests.scheduling import sort_tests, worker_count

pytest_plugins = ["tests.browser", "tests.audit.plugin"]

# No deadline, because timing depends on the machine's load. Examples are fixed so that failures are reproducible;
# `--hypothesis-seed=N` tries others.
settings.register_profile("raftstorm", deadline=None, derandomize=True)
settings.load_profile("raftstorm")

NEEDS = ("docker", "processes", "heavy", "virtual_time", "slow")
"""A test is `quick` unless it has one of these markers or uses a browser. pyproject.toml describes them."""
DEFAULT_MARKERS = "quick or smoke"


def selected_markers(config: pytest.Config) -> str:
    """A bare `pytest` runs the quick tests and the smoke tests. With a path or -k, it leaves out only the slow ones."""
    is_bare = config.args_source is not config.ArgsSource.ARGS and not config.option.keyword
    return config.option.markexpr or (DEFAULT_MARKERS if is_bare else "not slow")


def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    return worker_count(waiting=0 if selected_markers(config) in ("quick", DEFAULT_MARKERS) else 2)


def pytest_configure(config: pytest.Config) -> None:
    tune_process()
    config.option.markexpr = selected_markers(config)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Pauses garbage collection, which would take a third of the collection time and free nothing."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_itemcollected(item: pytest.Item) -> None:
    if not any(map(item.get_closest_marker, NEEDS)) and "browser" not in getattr(item, "fixturenames", ()):
        item.add_marker("quick")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    sort_tests(items)


@pytest.fixture
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """For commands that write into the current directory."""
    monkeypatch.chdir(tmp_path)


@pytest.fixture(autouse=True)
def _virtual_time(request: pytest.FixtureRequest) -> None:
    if request.node.get_closest_marker("virtual_time"):
        from tests.virtual_time import use_virtual_time  # imports most of the harness

        request.getfixturevalue("in_tmp_path")
        use_virtual_time(request.getfixturevalue("monkeypatch"))


@cache
def image_or_reason() -> tuple[str | None, str]:
    try:
        return ensure(lambda line: None), ""
    except CannotRun as error:
        return None, str(error)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skips before any fixture runs, because module-scoped fixtures start clusters."""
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
    """A unique run name."""
    return f"test-{uuid4().hex[:8]}"


@pytest.fixture
def engine() -> Iterator[docker.DockerClient]:
    """For tests marked `docker`."""
    client = docker.from_env()
    yield client
    client.close()


@pytest.fixture(autouse=True, scope="session")
def _own_cache(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keeps the copies of the tests' nodes from displacing those of the user."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
        yield


@pytest.fixture(autouse=True)
def _no_own_plugins() -> None:
    """Forgets the plug-ins of the run that an earlier test selected."""
    plugins.select(None)


@pytest.fixture(autouse=True)
def contained_errors() -> Iterator[list[BaseException]]:
    """Fails a test in which a view has contained an error. A test that expects some clears this list."""
    errors: list[BaseException] = []
    handler, log = logging.Handler(), logging.getLogger("raftstorm.contained")
    handler.emit = lambda record: errors.append(record.exc_info[1])
    log.addHandler(handler)
    yield errors
    log.removeHandler(handler)
    if errors:
        raise errors[0]
