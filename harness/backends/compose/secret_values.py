"""Finds the secrets of a resolved compose file, so that whatever this process stores or prints has them masked.

Compose has merged variables, overrides and includes by then, so it does not matter where a value was written. Every
string of the file is searched, and so are its Dockerfiles and the small files that it mounts.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice, pairwise
from pathlib import Path
from typing import Any, Final

from raftstorm.results.storage.masking import Setting, find_secrets, is_secret_setting, known_secrets

MAX_FILE_BYTES: Final = 1 << 20
MAX_FILES_PER_MOUNT: Final = 200
MAX_NAMES_PER_MOUNT: Final = 20_000
_CODE: Final = (".py", ".js", ".ts", ".rb", ".go", ".java", ".php", ".c", ".rs", ".lua", ".html")
"""In these files, only a quoted value can be a secret."""
_CONFIGURATION: Final = re.compile(
    r".*\.(conf|cnf|cfg|ini|ya?ml|toml|json|hcl|xml|properties|env|acl|sql|sh)|\.env\..*"
)
"""The files that are searched in a mounted directory, which may also hold a whole checkout."""
_ARGUMENT: Final = re.compile(r"-{,2}([\w.-]+)=(.+)", re.DOTALL)
_PUBLIC_VARIABLE: Final = re.compile(r"(USER(NAME)?|DB|DATABASE|NAME)$", re.IGNORECASE)


def register_secrets(config: Mapping[str, Any], files: Sequence[Path]) -> None:
    """`files` are the compose files. A run needs their paths and the names of the services, so those stay unmasked."""
    secrets, services = known_secrets(), config.get("services") or {}
    text = " ".join(map(_read, files))
    for service in services.values():  # values that the files lack come from an `env_file`
        environment = (service.get("environment") or {}).items()
        secrets.add_variables({name: str(value) for name, value in environment if str(value) not in text})
    for name, definition in (config.get("secrets") or {}).items():
        source = definition or {}
        secrets.add(source.get("environment", name), source.get("content") or _read(Path(source.get("file", ""))))
    found = [*_secrets_in(config)]
    for path in (*_mounted_files(config), *_dockerfiles(services)):
        found += find_secrets(_read(path), is_code=path.suffix in _CODE)
    images = [service.get("image", "") for service in services.values()]
    names = " ".join(["raftstorm", *map(str, files), *services, *images])
    secrets.add_settings(found, public=names)
    secrets.declare_public(" ".join([names, *_public_words(services)]))


def _secrets_in(value: Any) -> Iterator[Setting]:
    if isinstance(value, Mapping):
        for name, item in value.items():
            if isinstance(item, str | int) and is_secret_setting(str(name)):
                yield Setting(str(name), str(item))
            yield from _secrets_in(item)
    elif isinstance(value, list):
        if all(isinstance(item, str) for item in value):
            yield from _secrets_in_arguments(value)
        for item in value:
            yield from _secrets_in(item)
    elif isinstance(value, str):
        yield from find_secrets(value, is_command="\n" not in value.strip())


def _secrets_in_arguments(words: Sequence[str]) -> Iterator[Setting]:
    """An argument is one value even if it has spaces or quotes, which a search of the whole line cannot know."""
    for word in words:
        if (argument := _ARGUMENT.fullmatch(word)) and is_secret_setting(argument[1]):
            yield Setting(argument[1], argument[2])
    for option, word in pairwise(words):
        is_secret_option = re.fullmatch(r"--?[\w.-]+", option) and is_secret_setting(option.lstrip("-"))
        if is_secret_option and not word.startswith("-"):
            yield Setting(option.lstrip("-"), word)
    yield from find_secrets(" ".join(words), is_command=True)


def _mounted_files(config: Mapping[str, Any]) -> Iterator[Path]:
    sources = [(definition or {}).get("file", "") for definition in (config.get("configs") or {}).values()]
    volumes = [volume for service in (config.get("services") or {}).values() for volume in service.get("volumes") or ()]
    sources += [volume.partition(":")[0] if isinstance(volume, str) else volume.get("source", "") for volume in volumes]
    for source in dict.fromkeys(filter(os.path.isabs, sources)):
        yield Path(source)
        paths = (Path(directory, name) for directory, _, names in os.walk(source) for name in sorted(names))
        configurations = (path for path in islice(paths, MAX_NAMES_PER_MOUNT) if _CONFIGURATION.fullmatch(path.name))
        yield from islice(configurations, MAX_FILES_PER_MOUNT)


def _dockerfiles(services: Mapping[str, Any]) -> Iterator[Path]:
    for service in services.values():
        build = service.get("build")
        if isinstance(build, Mapping):
            yield Path(build.get("context", "."), build.get("dockerfile", "Dockerfile"))


def _public_words(services: Mapping[str, Any]) -> Iterator[str]:
    """Yields what logs mention anyway: the variables' names, and the names of users and databases."""
    for service in services.values():
        environment = service.get("environment") or {}
        for name, value in environment.items():
            yield name.lower()
            if _PUBLIC_VARIABLE.search(name):
                yield str(value)


def _read(file: Path) -> str:
    """Returns the text of a small regular file, or else nothing."""
    with suppress(OSError):
        if file.is_file() and file.stat().st_size <= MAX_FILE_BYTES:
            return file.read_text("utf-8", "replace")
    return ""
