"""Records what a bug report says about the test: the servers' commands and settings, the client's code, and its files.

No pattern finds every password, so run.json gets only the names of the files.
"""

from __future__ import annotations

import inspect
import os
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from textwrap import dedent
from types import FunctionType
from typing import Any, Final, get_type_hints

from raftstorm.harness.errors import CannotRun
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins import system_loader
from raftstorm.harness.plugins.backend import Cluster, ProvidesServers, ServerSetup
from raftstorm.harness.plugins.declarations import members
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import traits
from raftstorm.results.nightly.artifacts import portable_path
from raftstorm.results.storage.masking import mask_settings
from raftstorm.results.storage.sanitize import to_json
from raftstorm.results.storage.secret_names import looks_secret
from raftstorm.results.storage.store import SOURCES, RunFolder, write_atomically

MAX_FILE_BYTES: Final = 8000
MAX_FILES: Final = 6
_CREDENTIALS: Final = re.compile(r"/\.[^/]*$|/secrets?/|\.(?:env|pem|crt|acl)$|(?:user|auth|key|token)[^/]*$", re.I)
_SCANNED: Final = (".py", ".yml", ".yaml")
_COMMENT: Final = re.compile(r'(?:^|\s)#.*|^\s*"""(?s:.*?)"""', re.MULTILINE)
_IMPORT: Final = re.compile(r"^ *(?:from|import) \.?([\w.]+)(?: import (\w+))?", re.MULTILINE)


async def describe_setup(plan: Plan, cluster: Cluster, folder: RunFolder) -> dict[str, Any]:
    """Returns the `setup` of run.json, and stores the sources if the plan asks for that."""
    setups = cluster.server_setups() if isinstance(cluster, ProvidesServers) else {}
    if plan.request.keeps_sources:
        setups = setups or {node.name: await _started_by_system(node) for node in cluster.nodes}
        write_atomically(folder.path / SOURCES, to_json(_masked_sources(plan, setups)))
    return {"files": _local_files(plan, [path for setup in setups.values() for path in setup.inputs])}


def _masked_sources(plan: Plan, setups: Mapping[str, ServerSetup]) -> dict[str, Any]:
    servers = {}
    secrets: dict[str, str] = {}
    for name, setup in setups.items():
        files = {path: _read(file) if isinstance(file, Path) else file for path, file in setup.files.items()}
        settings = [
            (path, mask_settings(text, secrets)) for path, text in files.items() if _is_configuration(path, text)
        ]
        command = " ".join(re.sub(r"^'(\w+=)", r"\1'", shlex.quote(word)) for word in setup.command)
        servers[name] = {
            "command": mask_settings(command, secrets, is_command=True),
            "files": dict(settings[:MAX_FILES]),
        }
    return {"servers": servers, "code": _client_code(plan, secrets)}


async def _started_by_system(node: Node) -> ServerSetup:
    """Reads the node's configuration directory, and the uploaded files that its command names."""
    uploads = [Path(node.layout.code, word) for word in node.command if "." in word and ".." not in word]
    paths = [node.layout.config, *(str(path) for path in uploads if node.layout.code in map(str, path.parents))]
    find = f"find {shlex.join(paths)} -type f -size -{MAX_FILE_BYTES}c -printf '\\0%p\\n' -exec grep -I '' {{}} ';'"
    entries = []
    with suppress(CannotRun):
        entries = [entry.partition("\n") for entry in (await node.control.run(find)).stdout.split("\0")[1:]]
    return ServerSetup(node.command, {path: text for path, _, text in entries})


def _read(path: Path, max_bytes: int = MAX_FILE_BYTES) -> str:
    with suppress(OSError, UnicodeError):
        if path.is_file() and path.stat().st_size <= max_bytes:
            return path.read_text("utf-8")
    return ""


def _is_configuration(path: str, text: str) -> bool:
    """Returns False for what may be a credential, judging by its name or by having no settings."""
    is_credential = looks_secret(Path(path).stem) or _CREDENTIALS.search(path) or "-----BEGIN" in text
    return not is_credential and re.search(r'\S \S|=[^=\s]|":', text) is not None and "\0" not in text


def _client_code(plan: Plan, secrets: dict[str, str]) -> dict[str, list[str]]:
    """Returns the source of the client's methods by workload. Those that concern every workload are under ""."""
    client = traits(plan.system).client
    with suppress(NameError, TypeError):
        client = client or get_type_hints(plan.system.connect).get("return")
    if not isinstance(client, type):
        return {}
    declared = [name for name, member in members(client).items() if hasattr(member, "contribute")]
    is_fault = {name: hasattr(members(client)[name], "undo_function") for name in declared}
    used = [name for name in declared if not is_fault[name] or members(client)[name].name in plan.kinds]
    methods = {"": ["connect", "setup_cluster", *used]}
    for workload in plan.workloads:
        needed = (name for protocol in getattr(workload, "needs", ()) for name in dir(protocol))
        methods[workload.name] = [name for name in needed if not name.startswith("_") and name != "close"]
    return {
        workload: [mask_settings(source, secrets, is_code=True) for source in _sources(client, names)]
        for workload, names in methods.items()
    }


def _sources(client: type, names: Iterable[str]) -> Iterator[str]:
    """Yields the source of methods, and of the methods, functions and constants that they use."""
    attributes = members(client)
    pending: dict[str, Any] = {name: attributes.get(name) for name in names}
    for name in (order := [*pending]):
        value = pending[name]
        value = value.function if hasattr(type(value), "contribute") and hasattr(value, "function") else value
        if isinstance(value, str | int | float) and name.isupper() and len(str(value)) < MAX_FILE_BYTES:
            yield f"{name} = {value!r}"
        elif isinstance(value, FunctionType) and (source := _source_of(value)):
            yield source
            for owner, word in re.findall(r"(\bself\.|(?<![\w.]))(\w+)", source):
                used = (attributes if owner else value.__globals__).get(word)
                if word not in pending and (owner or getattr(used, "__module__", None) in (None, value.__module__)):
                    pending[word] = used
                    order.append(word)


@lru_cache(maxsize=256)
def _source_of(function: FunctionType) -> str:
    with suppress(OSError, TypeError):
        if not function.__module__.startswith(("raftstorm.harness.systems.custom", "raftstorm.harness.plugins")):
            return dedent(inspect.getsource(function)).strip()
    return ""


def _local_files(plan: Plan, inputs: Iterable[Path]) -> list[str]:
    """Returns the `inputs`, and the files that the test's Python and compose files import or name."""
    experiment = plan.experiment
    named = [system_loader.split(each)[0] for each in (experiment.system, *experiment.plugin)]
    named += filter(None, [experiment.compose, *experiment.compose_override])
    files = [Path(os.path.abspath(name)) for name in named if name.endswith(_SCANNED) and os.path.isfile(name)]
    for file in files:
        text = _COMMENT.sub("", _read(file, 1_000_000)) if file.suffix in _SCANNED else ""
        modules = [each for module, name in _IMPORT.findall(text) for each in (module, f"{module}.{name}")]
        names = [module.replace(".", "/") + ending for module in modules for ending in (".py", "/__init__.py")]
        names += re.findall(r"[\w./-]+", text + (" .env" if "${" in text else ""))
        paths = {Path(os.path.normpath(file.parent / name)) for name in {*names} if not name.startswith("/")}
        files += sorted(path for path in paths if os.path.isfile(path) and path not in files)
    return [f"{portable_path(path)}{'/' if path.is_dir() else ''}" for path in dict.fromkeys([*files, *inputs])]
