"""Connects to the Docker engine and translates its errors into one-line messages."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import docker
import docker.errors
import requests
from docker.tls import TLSConfig
from paramiko import SSHConfig, SSHException
from requests.utils import get_environ_proxies

from raftstorm.harness.backends.docker.engine_address import EngineAddress, check_socket, find_engine
from raftstorm.harness.errors import CannotRun

RUN_LABEL: Final = "raftstorm.run"
"""The label that holds the run's name, on each of its containers, networks and volumes."""
OWNER_LABEL: Final = "raftstorm.owner"
"""The label that identifies the harness process that created a resource."""
KEEP_LABEL: Final = "raftstorm.keep"
"""Present if the cluster should outlive its run (--keep)."""
USER_LABEL: Final = "raftstorm.user"
"""The label that names the user who started the run."""
NODE_LABEL: Final = "raftstorm.node"
"""The label that holds the node's name, on containers and volumes."""
IMAGE_LABEL: Final = "raftstorm.image"
"""The label on raftstorm's images. Its value is `base` or `node`."""

_TIMEOUT_S: Final = 120
_PROBE_TIMEOUT_S: Final = 10.0
_SSH_PORT: Final = 22
_POOL: Final = 32
_ANY_VERSION: Final = "1.41"
"""A placeholder API version for the request that discovers the real one."""


def connect() -> docker.DockerClient:
    """Connects to the configured engine. The caller must close the client. Raises CannotRun."""
    engine = find_engine()
    try:
        _probe(engine.url)
        return _client(engine)
    except (docker.errors.DockerException, requests.RequestException, SSHException, OSError, EOFError) as error:
        raise CannotRun(_unreachable(engine, error)) from error


def _client(engine: EngineAddress) -> docker.DockerClient:
    tls = _tls_of(engine)
    if not tls:
        client = _create_client("auto", engine)
        # Searching the environment for proxies would take half of each request's time, and a socket has none.
        client.api.trust_env = not engine.url.startswith("unix://")
        return client
    # REQUESTS_CA_BUNDLE would override the engine's CA. That can be disabled only on an existing client, but
    # version="auto" already sends a request from the constructor. So a temporary client asks for the version.
    with closing(_ignore_environment(_create_client(_ANY_VERSION, engine, tls), engine)) as temporary:
        version = temporary.api.version(api_version=False)["ApiVersion"]
    return _ignore_environment(_create_client(version, engine, tls), engine)


def _create_client(version: str, engine: EngineAddress, tls: TLSConfig | bool = False) -> docker.DockerClient:
    return docker.DockerClient(
        base_url=_with_port(engine.url),
        tls=tls,
        version=version,
        timeout=_TIMEOUT_S,
        max_pool_size=_POOL,
        use_ssh_client=True,  # SSH servers allow only ten requests on docker-py's own single connection
    )


def _ignore_environment(client: docker.DockerClient, engine: EngineAddress) -> docker.DockerClient:
    """Makes the client ignore the environment, except for proxies."""
    client.api.proxies = get_environ_proxies(engine.url.replace("tcp://", "https://"))
    client.api.trust_env = False
    return client


def _probe(url: str) -> None:
    """Checks that the engine's socket or port accepts connections.

    Otherwise docker-py would leak a socket or wait for minutes."""
    parts = urlsplit(url)
    if parts.scheme == "unix":
        check_socket(url.removeprefix("unix://"))
    elif parts.scheme == "tcp" and parts.hostname and parts.port:
        socket.create_connection((parts.hostname, parts.port), _PROBE_TIMEOUT_S).close()


def ssh_host(url: str) -> tuple[str, int]:
    """Returns the host and port of an ssh:// URL, applying ~/.ssh/config."""
    parts, file = urlsplit(url), Path.home() / ".ssh" / "config"
    name = parts.hostname or ""
    config = SSHConfig.from_path(str(file)).lookup(name) if file.exists() else {}
    return config.get("hostname", name), parts.port or int(config.get("port", _SSH_PORT))


def _with_port(url: str) -> str:
    """Adds the port from ~/.ssh/config to an ssh:// URL, since docker-py reads every other setting from that file
    but not the port."""
    parts = urlsplit(url)
    if parts.scheme != "ssh" or parts.port:
        return url
    return parts._replace(netloc=f"{parts.netloc}:{ssh_host(url)[1]}").geturl()


def _tls_of(engine: EngineAddress) -> TLSConfig | bool:
    if engine.tls is None or not engine.url.startswith(("tcp://", "https://")):
        return False
    files = engine.tls
    pair = (str(files.certificate), str(files.key)) if files.certificate and files.key else None
    return TLSConfig(client_cert=pair, ca_cert=str(files.authority) if files.authority else None, verify=files.verify)


@contextmanager
def engine_errors(action: str) -> Iterator[None]:
    """Converts engine errors into CannotRun. `action` completes the message "Docker could not ..."."""
    try:
        yield
    except docker.errors.DockerException as error:
        raise CannotRun(f"Docker could not {action}: {reason(error)}.") from error
    except requests.ReadTimeout as error:
        raise CannotRun(
            f"Docker did not {action} within {_TIMEOUT_S} s, so the engine probably hangs and needs a restart: "
            "restart it, and run `raftstorm clean`."
        ) from error
    except (requests.RequestException, SSHException) as error:
        raise CannotRun(f"Docker stopped responding when asked to {action}: {error}.") from error


def reason(error: docker.errors.DockerException) -> str:
    """Returns the Docker engine's error message as one line."""
    explanation = error.explanation if isinstance(error, docker.errors.APIError) else None
    return " ".join(str(explanation or error).split()).rstrip(".")


def _unreachable(engine: EngineAddress, error: BaseException) -> str:
    cause = _root_cause(error)
    if isinstance(cause, PermissionError):
        return f"Docker at {engine.url} refuses this user: add the user to the docker group, or run as root."
    detail = (isinstance(cause, OSError) and cause.strerror) or str(error).rstrip(".")
    if engine.url.startswith("ssh://"):
        detail = "the command ssh " + ("is missing" if isinstance(cause, FileNotFoundError) else "got no response")
    problem = f"No Docker engine answers at {engine.url} ({detail})"
    if engine.named_by:
        return f"{problem}, which {engine.named_by} names: start the engine, or select another one."
    return f"{problem}: install Docker Engine, or Podman, and start it."


def _root_cause(error: BaseException) -> BaseException:
    """Returns the innermost exception, which some libraries hide in the arguments of another."""
    inner = error.__cause__ or error.__context__
    if inner is None:
        inner = next((part for part in error.args if isinstance(part, BaseException)), None)
    return error if inner is None else _root_cause(inner)
