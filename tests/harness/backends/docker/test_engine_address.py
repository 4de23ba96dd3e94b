"""Engine selection by environment variables, Docker contexts and default sockets."""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from raftstorm.harness.backends.docker import engine_address
from raftstorm.harness.backends.docker.engine import connect
from raftstorm.harness.backends.docker.engine_address import EngineAddress, Tls, find_engine, is_local
from raftstorm.harness.errors import CannotRun

NAMES = ("DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG", "DOCKER_CERT_PATH", "DOCKER_TLS_VERIFY")


@pytest.fixture
def home(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A home directory without Docker settings, on a machine without an engine."""
    with TemporaryDirectory(prefix="raftstorm-") as folder:  # a socket's path must be short
        for name in NAMES:
            monkeypatch.delenv(name, raising=False)
        monkeypatch.setenv("HOME", folder)
        monkeypatch.setenv("XDG_RUNTIME_DIR", f"{folder}/run")
        monkeypatch.setattr(engine_address, "_DEFAULT_SOCKET", f"unix://{folder}/docker.sock")
        monkeypatch.setattr(engine_address, "_PODMAN", f"unix://{folder}/podman.sock")
        yield Path(folder)


@pytest.fixture
def listen() -> Iterator[Callable[[Path], str]]:
    """Return a function that listens on a socket and returns its address."""
    with ExitStack() as stack:

        def listen(path: Path) -> str:
            path.parent.mkdir(parents=True, exist_ok=True)
            line = stack.enter_context(socket.socket(socket.AF_UNIX))
            line.bind(str(path))
            line.listen()
            return f"unix://{path}"

        yield listen


def context(home: Path, name: str, endpoint: dict[str, object], *files: str) -> Path:
    """Create a Docker context, and return its certificate directory."""
    folder = engine_address.sha256(name.encode()).hexdigest()
    meta, tls = (home / ".docker" / "contexts" / kind / folder for kind in ("meta", "tls"))
    meta.mkdir(parents=True)
    meta.joinpath("meta.json").write_text(json.dumps({"Name": name, "Metadata": {}, "Endpoints": {"docker": endpoint}}))
    for file in files:
        (tls / "docker").mkdir(parents=True, exist_ok=True)
        (tls / "docker" / file).touch()
    return tls / "docker"


def use(home: Path, text: str) -> None:
    (home / ".docker").mkdir(exist_ok=True)
    (home / ".docker" / "config.json").write_text(text)


def test_precedence_matches_the_docker_command(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("used", "wanted"):
        context(home, name, {"Host": f"unix:///{name}.sock"})
    assert find_engine() == EngineAddress(f"unix://{home}/docker.sock")
    use(home, '{"currentContext": "used"}')
    assert find_engine() == EngineAddress("unix:///used.sock", "the context 'used' (`docker context use`)")
    monkeypatch.setenv("DOCKER_CONTEXT", "wanted")
    assert find_engine() == EngineAddress("unix:///wanted.sock", "the context 'wanted' (DOCKER_CONTEXT)")
    monkeypatch.setenv("DOCKER_CONTEXT", "default")
    assert find_engine() == EngineAddress(f"unix://{home}/docker.sock")
    monkeypatch.setenv("DOCKER_HOST", "tcp://docker:2375")
    assert find_engine() == EngineAddress("tcp://docker:2375", "DOCKER_HOST")
    assert not is_local()


@pytest.mark.processes
@pytest.mark.skipif(shutil.which("docker") is None, reason="there is no docker command to compare with")
def test_a_context_that_the_docker_command_has_made(home: Path) -> None:
    make = ["docker", "context", "create", "rootless", "--docker", "host=unix:///run/user/1/docker.sock"]
    subprocess.run(make, check=True, capture_output=True, env=dict(os.environ))
    subprocess.run(["docker", "context", "use", "rootless"], check=True, capture_output=True, env=dict(os.environ))
    assert find_engine() == EngineAddress(
        "unix:///run/user/1/docker.sock", "the context 'rootless' (`docker context use`)"
    )


def test_certificates(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files = context(home, "safe", {"Host": "tcp://a:2376", "SkipTLSVerify": False}, "ca.pem", "cert.pem", "key.pem")
    monkeypatch.setenv("DOCKER_CONTEXT", "safe")
    assert find_engine().tls == Tls(files / "ca.pem", files / "cert.pem", files / "key.pem", verify=True)
    context(home, "careless", {"Host": "tcp://a:2376", "SkipTLSVerify": True})
    monkeypatch.setenv("DOCKER_CONTEXT", "careless")
    assert find_engine().tls == Tls(None, None, None, verify=False)
    monkeypatch.setenv("DOCKER_HOST", "tcp://docker:2376")
    monkeypatch.setenv("DOCKER_CERT_PATH", str(files))
    monkeypatch.setenv("DOCKER_TLS_VERIFY", "1")
    assert find_engine().tls == Tls(files / "ca.pem", files / "cert.pem", files / "key.pem", verify=True)


def test_first_responding_socket_is_the_default(home: Path, listen: Callable[[Path], str]) -> None:
    """The order is rootless Docker, rootless Podman, then Podman."""
    for path in ("podman.sock", "run/podman/podman.sock", "run/docker.sock", "docker.sock"):
        url = listen(home / path)
        assert find_engine() == EngineAddress(url)


@pytest.mark.parametrize("text", ["{", "[]", '{"currentContext": 3}', "{}"])
def test_empty_configuration(home: Path, text: str) -> None:
    use(home, text)
    assert find_engine() == EngineAddress(f"unix://{home}/docker.sock")


@pytest.mark.parametrize("endpoints", ["{", "[]", "{}", '{"Endpoints": {"docker": []}}', '{"Endpoints": {}}', None])
def test_a_context_that_names_no_engine(home: Path, endpoints: str | None) -> None:
    context(home, "gone", {})
    [file] = home.glob(".docker/contexts/meta/*/meta.json")
    file.write_text(endpoints) if endpoints is not None else file.unlink()
    use(home, '{"currentContext": "gone"}')
    with pytest.raises(
        CannotRun, match=r"`docker context use` selects the docker context 'gone', .*: `docker context ls`"
    ):
        connect()
    assert not is_local()
