"""Invokes Docker Compose, which resolves compose files and builds their images."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import tempfile
from collections import deque
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

import yaml

from raftstorm.harness.backends.docker.engine_address import find_engine
from raftstorm.harness.errors import BadInput, CannotRun

MAX_FILE_BYTES: Final = 1 << 20
CONFIG_TIMEOUT_S: Final = 60.0
_UNSET_VARIABLE: Final = re.compile(r'The [\\"]*(\w+)[\\"]* variable is not set')
_WARNING: Final = re.compile(r"^(WARN|time=.* level=warn)")


def compose_command() -> list[str]:
    """Returns `docker compose` if the plug-in is installed, otherwise `docker-compose`. Raises CannotRun."""
    plugin = ["docker", "compose"]
    if shutil.which("docker") and subprocess.run([*plugin, "version"], capture_output=True).returncode == 0:
        return plugin
    if shutil.which("docker-compose"):
        return ["docker-compose"]
    raise CannotRun("--compose needs Docker Compose: install the `docker compose` plug-in or `docker-compose`.")


def resolve(path: str, variables: Mapping[str, str] = {}) -> tuple[dict[str, Any], list[str]]:
    """Returns the resolved configuration and the names of the unset variables that it uses. Raises BadInput."""
    file = Path(path).absolute()
    if not file.is_file():
        raise BadInput(f"The compose file {path} {'is not a regular file' if file.exists() else 'does not exist'}.")
    if file.stat().st_size > MAX_FILE_BYTES:
        raise BadInput(f"The compose file {path} exceeds {MAX_FILE_BYTES >> 20} MiB.")
    command = [*compose_command(), "-f", str(file), "config"]
    try:
        result = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=CONFIG_TIMEOUT_S,
            env={**os.environ, **variables},
        )
    except subprocess.TimeoutExpired as error:
        raise BadInput(f"Compose did not resolve {path} within {CONFIG_TIMEOUT_S:g} s.") from error
    stderr = result.stderr.decode(errors="replace").strip()
    if result.returncode != 0:
        raise BadInput(f"Compose rejected {path}: {_describe_error(stderr)}.")
    config = _replace(yaml.load(result.stdout, _Loader) or {}, "$$", "$")
    return config, sorted(set(_UNSET_VARIABLE.findall(stderr)))


def _describe_error(stderr: str) -> str:
    """Returns Compose's error without its warnings, of which only the names of unset variables can explain it."""
    lines = [line for line in stderr.splitlines() if not _WARNING.search(line) and not _UNSET_VARIABLE.search(line)]
    reason = lines[-1] if "Traceback" in stderr else " ".join(" ".join(lines).split())
    reason = "".join(filter(str.isprintable, reason))[:500].rstrip(".")
    unset = sorted(set(_UNSET_VARIABLE.findall(stderr)))
    return f"{reason} (unset variables: {', '.join(unset)})" if unset else reason


class _Loader(yaml.SafeLoader):
    """A YAML loader that reads the values `=` and `<<` as strings. Compose prints them without quotes."""


_Loader.add_constructor("tag:yaml.org,2002:value", lambda loader, node: node.value)
_Loader.add_constructor("tag:yaml.org,2002:merge", lambda loader, node: node.value)


def _replace(value: Any, old: str, new: str) -> Any:
    """Replaces text in all nested strings. Compose escapes `$` as `$$`, in its output as well as its input."""
    if isinstance(value, dict):
        return {key: _replace(item, old, new) for key, item in value.items()}
    if isinstance(value, list):
        return [_replace(item, old, new) for item in value]
    return value.replace(old, new) if isinstance(value, str) else value


def build(
    services: Mapping[str, Mapping[str, Any]],
    progress: Callable[[str], object],
    secrets: Mapping[str, Any] | None = None,
) -> None:
    """Builds services that consist of a resolved `build` section and an `image` tag. Raises CannotRun."""
    engine = find_engine()
    # Compose does not look for the sockets of Podman and rootless Docker by itself.
    environment = {**os.environ, **({} if engine.named_by else {"DOCKER_HOST": engine.url})}
    tail: deque[str] = deque(maxlen=4)
    with tempfile.TemporaryDirectory(prefix="raftstorm-compose-") as directory:
        file = Path(directory) / "compose.json"
        content = {"services": dict(services), **({"secrets": dict(secrets)} if secrets else {})}
        file.write_text(json.dumps(_replace(content, "$", "$$"), ensure_ascii=False), "utf-8")
        command = [*compose_command(), "-p", "raftstorm", "-f", str(file), "build", "--force-rm"]
        with subprocess.Popen(
            command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        ) as process:
            assert process.stdout is not None
            try:
                for line in filter(None, map(bytes.strip, process.stdout)):
                    tail.append("".join(filter(str.isprintable, line.decode(errors="replace"))))
                    progress(tail[-1])
            except BaseException:
                process.terminate()
                raise
    if process.returncode != 0:
        raise CannotRun(f"Compose could not build {', '.join(services)}: {' / '.join(tail).rstrip('.')}.")
