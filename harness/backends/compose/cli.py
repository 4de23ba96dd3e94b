"""Invokes Docker Compose, which resolves compose files and builds their images."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

import yaml

from raftstorm.harness.backends.compose.file_limits import MAX_FILE_BYTES, check_limits
from raftstorm.harness.backends.compose.secret_values import register_secrets
from raftstorm.harness.backends.docker.engine_address import find_engine
from raftstorm.harness.backends.search_cache import once_per_search
from raftstorm.harness.errors import BadInput, CannotRun, StartFailed
from raftstorm.results.storage.masking import known_secrets, mask, mask_settings

CONFIG_TIMEOUT_S: Final = 60.0
_UNSET_VARIABLE: Final = re.compile(r'The [\\"]*(\w+)[\\"]* variable is not set')
ALL_PROFILES: Final = {"COMPOSE_PROFILES": "*"}
_DOTENV_NAME: Final = re.compile(r"^\s*(?:export\s+)?([A-Za-z_][A-Za-z0-9_]*)\s*[=:]", re.MULTILINE)
_VARIABLE_KEY: Final = "x-environment"
"""Stands in for the key `environment` of a secret, which Compose 1 rejects."""
_BASES_KEY: Final = "x-base-builds"
"""Our own key in a `build` section. It holds the builds of other services whose images this build needs."""
_COMPOSE_1_ERRORS: Final = ("Unsupported config option", "any of the regexes", "contains unsupported option")
"""How Compose 1 rejects a key that it does not know."""
_WARNING: Final = re.compile(r"^(WARN|time=.* level=warn)")


def compose_command() -> list[str]:
    """Returns `docker compose` if the plug-in is installed, otherwise `docker-compose`. Raises CannotRun."""
    plugin = ["docker", "compose"]
    if shutil.which("docker") and subprocess.run([*plugin, "version"], capture_output=True).returncode == 0:
        return plugin
    if shutil.which("docker-compose"):
        return ["docker-compose"]
    raise CannotRun("--compose needs Docker Compose: install the `docker compose` plug-in or `docker-compose`.")


def discover_overrides(path: str) -> list[str]:
    """Returns the files that `docker compose up` would merge into this one, relative to it. Raises BadInput."""
    _check_file(path)
    file = Path(os.path.abspath(path))
    variables = dict(os.environ)
    if "COMPOSE_FILE" in _read_text(file.with_name(".env")):
        variables = _read_dotenv(compose_command(), path) | variables
    first, *others = variables.get("COMPOSE_FILE", "").split(variables.get("COMPOSE_PATH_SEPARATOR") or os.pathsep)
    for directory in (file.parent, Path.cwd()):
        if (directory / first).resolve() == file.resolve():
            return [os.path.relpath(directory / name, file.parent) for name in others if name]
    return once_per_search(("overrides", file), lambda: _default_overrides(file))


def _default_overrides(file: Path) -> list[str]:
    """Asks Compose which of the neighbouring override files it reads, since that depends on its version.

    Its output names no files. So it gets stand-ins with the same names, each of which defines one numbered service."""
    candidates = sorted(each.name for each in file.parent.glob("*.override.*") if each.is_file())
    if not candidates:
        return []
    names = {f"file{number}": name for number, name in enumerate([file.name, *candidates])}
    with tempfile.TemporaryDirectory(prefix="raftstorm-compose-") as parent:
        directory = Path(parent, "project")
        directory.mkdir()
        # If `file` has no default name, Compose searches the parent directories. The last stand-in ends that search.
        for service, name in {**names, "parent": "../compose.yaml"}.items():
            (directory / name).write_text(json.dumps({"services": {service: {"image": "probe"}}}))
        environment = {name: value for name, value in os.environ.items() if not name.startswith("COMPOSE_")}
        command = [*compose_command(), "config", "--services"]
        result = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True)
    if result.returncode != 0:
        raise BadInput(f"Compose cannot choose the files to merge into {file.name}: {_describe_error(result.stderr)}.")
    return [name for service, name in names.items() if service in result.stdout.split() and name != file.name]


def resolve(
    path: str, variables: Mapping[str, str] = {}, overrides: Sequence[str] = ()
) -> tuple[dict[str, Any], list[str]]:
    """Returns the resolved configuration and the names of the unset variables that it uses. Raises BadInput.

    A secret or config that comes from a variable gets its value as `content`. Secrets are masked from here on."""
    _check_file(path, variables)
    for name in overrides:
        _check_file(str(Path(path).parent / name), variables)
    file = Path(path).absolute()
    override_files = [file.parent / name for name in overrides]
    command = once_per_search("compose command", compose_command)
    try:
        config, stderr = _config(command, path, variables, overrides=override_files)
    except BadInput as error:
        if "'environment' does not match" not in str(error):  # how Compose 1 rejects a secret from a variable
            raise
        config, stderr = _config(command, path, variables, text=_for_compose_1(file), overrides=override_files)

    all_variables = {**os.environ, **_read_dotenv(command, path), **variables}
    _fill_in_content(config, all_variables)
    known_secrets().add_variables(all_variables)
    register_secrets(config, [file, *override_files])
    services = config.get("services") or {}
    _attach_base_builds(services)
    active_profiles = set(all_variables.get("COMPOSE_PROFILES", "").replace(" ", "").split(","))
    config["services"] = {  # Compose 1 prints the services of all profiles
        name: service
        for name, service in services.items()
        if not service.get("profiles") or active_profiles & {"*", *service["profiles"]}
    }
    return config, sorted(set(_UNSET_VARIABLE.findall(stderr)))


def _check_file(path: str, variables: Mapping[str, str] = {}) -> None:
    interpolate = cache(partial(_interpolate, path, variables))
    once_per_search(("limits", Path(path).absolute(), variables), lambda: check_limits(Path(path), interpolate))


def _interpolate(path: str, variables: Mapping[str, str], text: str) -> str:
    """Lets Compose replace the variables in a text, with a dummy service. Without a value, one stays as it is."""
    if "$" not in text:
        return text
    probe = {"image": "probe", "environment": {"TEXT": text}}
    with suppress(BadInput):  # an included file may have variables of its own
        config, _ = _config(compose_command(), path, variables, text=json.dumps({"services": {"probe": probe}}))
        return str(config["services"]["probe"]["environment"]["TEXT"])
    return text


def _config(
    command: list[str], path: str, variables: Mapping[str, str], text: str | None = None, overrides: Sequence[Path] = ()
) -> tuple[dict[str, Any], str]:
    """Returns the output and warnings of `compose config` for a file, or for a text in its place. Raises BadInput."""
    file = Path(path).absolute()
    source, directory = (str(file), None) if text is None else ("-", file.parent)

    def run_compose() -> subprocess.CompletedProcess[bytes]:
        return subprocess.run(
            [*command, "-f", source, *(f"--file={each}" for each in overrides), "config"],
            cwd=directory,
            env={**os.environ, **variables},
            input=(text or "").encode(),
            capture_output=True,
            timeout=CONFIG_TIMEOUT_S,
        )

    try:
        result = once_per_search(("config", file, variables, text, overrides), run_compose)
    except subprocess.TimeoutExpired as error:
        raise BadInput(f"Compose did not resolve {path} within {CONFIG_TIMEOUT_S:g} s.") from error
    stderr = result.stderr.decode(errors="replace").strip()
    if result.returncode != 0:
        is_compose_1 = any(phrase in stderr for phrase in _COMPOSE_1_ERRORS)
        advice = ". This is Compose 1; if the file is valid, install a newer Compose" if is_compose_1 else ""
        merged = f", merged with {', '.join(each.name for each in overrides)}" if overrides else ""
        raise BadInput(f"Compose rejected {path}{merged}: {_describe_error(stderr)}{advice}.")
    return _replace(yaml.load(result.stdout, _Loader) or {}, "$$", "$"), stderr


def _for_compose_1(file: Path) -> str | None:
    """Returns the file's text with the `environment` of its secrets renamed, since Compose 1 lacks that key."""
    with suppress(yaml.YAMLError, AttributeError, TypeError, ValueError, RecursionError):  # Compose explains the error
        root: Any = yaml.compose(_read_text(file), yaml.SafeLoader)
        sections = {key.value: section for key, section in root.value}
        for _, secret in sections["secrets"].value if "secrets" in sections else ():
            for key, _ in secret.value:
                if key.value == "environment":
                    key.value = _VARIABLE_KEY
        return str(yaml.serialize(root))
    return None


def _read_dotenv(command: list[str], path: str) -> dict[str, str]:
    """Lets Compose resolve the variables of .env in a dummy service, since their syntax depends on its version."""
    names = _DOTENV_NAME.findall(_read_text(Path(path).absolute().with_name(".env")))
    if not names:
        return {}
    probe = {"image": "probe", "environment": {name: "${" + name + "-}" for name in names}}
    config, _ = _config(command, path, {}, text=json.dumps({"services": {"probe": probe}}))
    return {name: str(value) for name, value in config["services"]["probe"]["environment"].items()}


def _fill_in_content(config: Mapping[str, Any], variables: Mapping[str, str]) -> None:
    """Gives each secret or config that comes from a variable its value."""
    for section in ("secrets", "configs"):
        for definition in filter(None, (config.get(section) or {}).values()):
            if _VARIABLE_KEY in definition:  # `_for_compose_1` has renamed it
                definition["environment"] = definition.pop(_VARIABLE_KEY)
            if definition.get("environment") in variables:
                definition["content"] = variables[definition["environment"]]


def _read_text(file: Path) -> str:
    """Returns the text of a small regular file, or else nothing."""
    with suppress(OSError):
        if file.is_file() and file.stat().st_size <= MAX_FILE_BYTES:
            return file.read_text("utf-8", "replace")
    return ""


def _describe_error(stderr: str) -> str:
    """Returns Compose's error. Its warnings are dropped, except for the names of unset variables, a likely cause."""
    lines = [line for line in stderr.splitlines() if not _WARNING.search(line) and not _UNSET_VARIABLE.search(line)]
    reason = lines[-1] if "Traceback" in stderr else " ".join(" ".join(lines).split())
    reason = "".join(filter(str.isprintable, mask_settings(reason, is_command=True)))[:500].rstrip(".")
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


def _attach_base_builds(services: Mapping[str, Any]) -> None:
    """If the build of `app` has the context `service:base`, copies the `build` section of `base` into that of `app`.

    `base` often never starts, and is then dropped from the project. `with_base_builds` restores it from the copy."""
    builds = {name: each["build"] for name, each in services.items() if isinstance(each.get("build"), dict)}
    originals = {name: dict(section) for name, section in builds.items()}
    for name, section in builds.items():
        if bases := _bases(name, originals):
            section[_BASES_KEY] = {base: {"build": originals[base]} for base in bases}


def _bases(name: str, builds: Mapping[str, Any]) -> list[str]:
    """Lists the services whose images a build needs, directly or through another."""
    found = [name]
    for service in found:  # the list grows during the loop
        contexts = builds[service].get("additional_contexts") or {}
        named = [str(each).removeprefix("service:") for each in contexts.values() if str(each).startswith("service:")]
        found += [base for base in named if base in builds and base not in found]
    return found[1:]


def with_base_builds(services: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
    """Turns the base builds stored in `services` back into services, each with an image tag of its own."""
    complete: dict[str, Any] = {}
    for name, service in services.items():
        section = dict(service["build"])
        for number, (base, definition) in enumerate(section.pop(_BASES_KEY, {}).items()):
            untagged = {key: value for key, value in definition["build"].items() if key != "tags"}
            complete.setdefault(base, {**service, "build": untagged, "image": f"{service['image']}-{number}"})
        complete[name] = {**service, "build": section}
    return complete


def build(
    services: Mapping[str, Mapping[str, Any]],
    progress: Callable[[str], object],
    secrets: Mapping[str, Any] | None = None,
) -> None:
    """Builds services that consist of a resolved `build` section and an `image` tag. Raises CannotRun."""
    environment = dict(os.environ)
    engine = find_engine()
    if not engine.named_by:  # Compose does not look for the sockets of Podman and rootless Docker by itself
        environment["DOCKER_HOST"] = engine.url
    config = {"services": with_base_builds(services)}
    if secrets:
        config["secrets"] = {name: dict(definition or {}) for name, definition in secrets.items()}
        for definition in config["secrets"].values():
            if "content" in definition:  # the build does not see .env
                environment[definition["environment"]] = definition.pop("content")

    with tempfile.TemporaryDirectory(prefix="raftstorm-compose-") as directory:
        file = Path(directory) / "compose.json"
        file.write_text(json.dumps(_replace(config, "$", "$$"), ensure_ascii=False), "utf-8")
        exit_code, output = _run_build(file, environment, progress)
    if exit_code != 0:
        log = mask(output, foreign=True)
        message = f"Compose could not build {', '.join(services)}: {' / '.join(log.splitlines()[-4:]).rstrip('.')}."
        raise StartFailed(message, "build", {next(iter(services)): log})


def _run_build(file: Path, environment: Mapping[str, str], progress: Callable[[str], object]) -> tuple[int, str]:
    command = [*compose_command(), "-p", "raftstorm", "-f", str(file), "build", "--force-rm"]
    lines: list[str] = []
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as process:
        assert process.stdout is not None
        try:
            for line in filter(None, map(bytes.strip, process.stdout)):
                lines.append("".join(filter(str.isprintable, line.decode(errors="replace"))))
                progress(mask(lines[-1], foreign=True))
        except BaseException:
            process.terminate()
            raise
    return process.returncode, "\n".join(lines)
