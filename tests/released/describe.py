"""Describes the public interface of the installed raftstorm.

To record a release, store its data in a new directory next to this file and run, with that release's interpreter:

    python describe.py RELEASE_DIRECTORY

The tests call the same functions on the current code and require a superset. This file therefore uses only names that
every release has.
"""

from __future__ import annotations

import contextlib
import hashlib
import importlib
import inspect
import io
import json
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from importlib.metadata import entry_points
from pathlib import Path
from typing import Any

import click

import raftstorm

DOCUMENTED = """
    raftstorm raftstorm.testing raftstorm.client checkers.library checkers.checker checkers.events checkers.verdict
    checkers.history checkers.invariants checkers.consistency checkers.objects:ObjectLinearizability harness.base_system
    harness.client harness.errors harness.generator harness.line_session harness.node harness.request_guard
    harness.session harness.system harness.workload harness.world harness.world.http harness.shell.server:start_server
    harness.nemesis.fault harness.nemesis.fault_arguments harness.nemesis.shell_fault workloads.objects
    workloads.guarantees raftstorm.clients.mysql raftstorm.clients.postgres raftstorm.clients.redis
"""
"""The modules and names that the latest release's manual presents to programs and plug-ins."""
INTERNAL = "raftstorm.harness.exploring.real_"
"""The modules that plan searches and shrink runs on real nodes are no interface."""

SIMULATIONS = (
    "--workload register,follower-reads --nemesis all --nodes 3",
    "--workload set,counter,queue,sessions,unique-ids --nemesis all",
    "--workload lock,leases,claims --nemesis kill,pause,partition,clock --nemesis-interval 2 --nodes 3",
    "--workload append,rw-register,bank --nemesis power,disk,packets,membership --nemesis-interval 2",
    "--nodes 3",
)
"""The options of the seeds whose histories are recorded, used in turn."""

JSON_COMMANDS = (
    "run --cluster sim --nodes 3 --seed 3 --time-limit 6 --rate 40 --nemesis kill --nemesis-interval 2",
    "run --cluster sim --nodes 3 --seed 4 --time-limit 2 --rate 100 --nemesis none --runs 2",
    "check invalid --results runs",
    "check local --results runs",
    "check runs/valid/history.jsonl --model cas-register",
    "runs --results runs",
    "compare valid invalid --results runs",
    "bugs",
    "bugs forget-vote",
    "bugs hunt forget-vote --runs-per-bug 2 --minutes-per-bug 1 --jobs 1 --store hunt.jsonl",
    "explore --runs 1 --jobs 1 --seed 1 --time-limit 3",
    "shrink invalid --results runs --jobs 1",
    "pinpoint invalid --results runs --jobs 1 --tries 10",
    "nightly night.toml --results nights",
    "doctor",
)

CONTROL_COMMANDS = (
    "watch; words; run 2s; status; kill leader --hold; run until leader changes; run 1s; undo; run 1s; again --for 1s; "
    "run 2s; cut n1 n2; partition n1 / n2 n3; clock n1 -30s; delay n1 n2 100ms; heal; load 50; note hello; run 2s; "
    "ask leader write x 5; run 0.002s; messages; run until answer; look; look n1; digest; back; kill nobody; stop"
)


def command_options() -> dict[str, list[str]]:
    """Maps each command and subcommand to its options and arguments."""
    cli = importlib.import_module("raftstorm.harness.cli.app").cli
    context = click.Context(cli)
    pending = [(name, cli.get_command(context, name)) for name in cli.list_commands(context)]
    options = {}
    while pending:
        name, command = pending.pop()
        options[name] = [word for param in command.params for word in (*param.opts, *param.secondary_opts)]
        pending += [(f"{name} {inner}", each) for inner, each in getattr(command, "commands", {}).items()]
    return options


def field_paths(value: Any, prefix: str = "") -> set[str]:
    """Returns the paths of all fields in a JSON value, such as `checkers[].verdict`."""
    if isinstance(value, list):
        return {path for item in value for path in field_paths(item, f"{prefix}[]")}
    if not isinstance(value, dict):
        return set()
    fields = {f"{prefix}.{name}".lstrip("."): item for name, item in value.items()}
    return set(fields).union(*(field_paths(item, path) for path, item in fields.items()))


def json_fields(command: str) -> set[str]:
    """Runs a command with `--json` in the current directory and returns the fields that it prints."""
    from raftstorm.harness.cli import main

    stdout = io.TextIOWrapper(io.BytesIO(), encoding="utf-8")
    with contextlib.redirect_stdout(stdout), contextlib.suppress(SystemExit):
        main([*command.split(), "--json"])
    stdout.seek(0)
    return field_paths(json.loads(stdout.read().splitlines()[-1]))


def history_digest(command: str) -> str:
    """Hashes the operations, times and outcomes of a run. Fields that only describe an event do not count."""
    with tempfile.TemporaryDirectory() as results:
        json_fields(f"{command} --results {results}")
        events = map(json.loads, Path(results, "latest", "history.jsonl").read_bytes().splitlines())
    fields = [
        [event.get(name) for name in ("time", "process", "type", "f", "key", "node")]
        + [event.get("value")] * (event["process"] != "nemesis")
        for event in events
    ]
    return hashlib.sha256(json.dumps(fields).encode()).hexdigest()[:12]


@contextlib.contextmanager
def _background(command: str) -> Iterator[subprocess.Popen[str]]:
    arguments = [sys.executable, "-m", "raftstorm", *command.split()]
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.terminate()


def control_fields() -> dict[str, set[str]]:
    """Drives a simulated live run through its raw socket and returns the fields of each response and event."""
    fields: dict[str, set[str]] = {}
    run = "run --cluster sim --nodes 3 --seed 1 --rate 50 --interactive --results . --name controlled"
    with _background(run) as process, socket.socket(socket.AF_UNIX) as connection:
        while connection.connect_ex("controlled/door"):
            assert process.poll() is None
            time.sleep(0.05)
        connection.settimeout(120)
        with connection.makefile("rb") as lines:

            def read_response() -> dict[str, Any]:
                for message in map(json.loads, lines):
                    if "event" not in message:
                        return message
                    fields.setdefault(f"event {message['event']}", set()).update(field_paths(message))
                return {}

            def request(command: str) -> dict[str, Any]:
                connection.sendall(json.dumps({"id": 1, "do": command.split()}).encode() + b"\n")
                return read_response()

            while request("status")["status"] is None:
                time.sleep(0.05)
            for command in CONTROL_COMMANDS.split("; "):
                fields[command] = field_paths(request(command))
            read_response()
        process.communicate()
    return fields


def route_types(paths: list[str]) -> dict[str, str]:
    """Serves the current directory's runs and returns the content type of each path. An error status raises."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    types = {}
    with _background("serve --port 0 --results runs") as process:
        url = re.search(r"http://[\d.:]+", process.stdout.readline())[0]
        for path in paths:
            target, _, form = path.partition(" POST ")
            with opener.open(url + target, form.encode() or None, timeout=120) as response:
                types[path] = response.headers.get_content_type()
    return types


def _routes() -> list[str]:
    run = min(Path("nights").glob("2*/runs/*/run.json")).parent
    nightly_folder = run.parents[1]
    failure = json.loads((nightly_folder / "night.json").read_text())["found"][0]["failure"]
    pages = ("", "/", "/events", "/report.html", "/comments", "/comments POST text=hello&by=me&t=1-2&op=3")
    return [
        *("/", "/?text=vote&place=sim&verdict=invalid", "/runs/latest/", "/static/style.css"),
        *(f"/compare{page}?run=valid&run={run.relative_to('nights')}" for page in ("", "/courses")),
        *("/failures/", f"/failures/one?{urllib.parse.urlencode(failure)}"),
        *("/nights/", f"/{nightly_folder}/", f"/{nightly_folder}/?cell=stale", f"/{nightly_folder}/index.html"),
        *(f"/{prefix}{page}" for prefix in ("runs/valid", run) for page in pages),
    ]


def members(cls: type) -> set[str]:
    """Returns the public methods, fields and instance attributes that raftstorm defines for a class."""
    names = set()
    for base in filter(_is_ours, cls.__mro__):
        names |= {*vars(base), *vars(base).get("__annotations__", ())}
        if inspect.isfunction(init := vars(base).get("__init__")):
            with contextlib.suppress(OSError):  # generated by dataclasses
                names |= set(re.findall(r"self\.(\w+)(?::[^=\n]+)? = ", inspect.getsource(init)))
    return {name for name in names if not name.startswith("_")}


def parameters(function: Any) -> list[str]:
    """Returns the named parameters in order. `*` precedes a keyword-only one and `=` follows an optional one."""
    try:
        declared = inspect.signature(function).parameters.values()
    except (TypeError, ValueError):
        return []
    return [
        f"{'*' * (each.kind is each.KEYWORD_ONLY)}{each.name}{'=' * (each.default is not each.empty)}"
        for each in declared
        if each.kind in (each.POSITIONAL_OR_KEYWORD, each.KEYWORD_ONLY) and each.name != "self"
    ]


def _is_ours(value: Any) -> bool:
    return (inspect.isclass(value) or inspect.isfunction(value)) and value.__module__.startswith("raftstorm")


def _mentioned_types(value: Any) -> list[Any]:
    value = value.fget if isinstance(value, property) else value
    if not _is_ours(value):
        return []
    public = [hint for name, hint in getattr(value, "__annotations__", {}).items() if not name.startswith("_")]
    namespace = vars(sys.modules[value.__module__])
    return [namespace.get(word) for word in re.findall(r"[A-Z]\w+", str(public))]


def _api() -> dict[str, str]:
    """Maps the documented names, and all types reachable through their signatures, to their parameters."""
    pending = [("raftstorm.results.store", "RunFolder")]
    for entry in DOCUMENTED.split():
        path, _, only = entry.partition(":")
        module = importlib.import_module(path if path.startswith("raftstorm") else f"raftstorm.{path}")
        defined = [
            name for name, value in vars(module).items() if _is_ours(value) and value.__module__ == module.__name__
        ]
        pending += [(module.__name__, name) for name in ([only] if only else getattr(module, "__all__", defined))]
    api = {}
    while pending:
        path, name = pending.pop()
        if name.startswith("_") or f"{path}:{name}" in api:
            continue
        value = getattr(importlib.import_module(path), name)
        api[f"{path}:{name}"] = " ".join(parameters(value))
        reached = _mentioned_types(value)
        if inspect.isclass(value):
            reached += _mentioned_types(value.__init__)
            for member in members(value):
                attribute = getattr(value, member, None)
                api[f"{path}:{name}.{member}"] = " ".join(parameters(attribute))
                reached += _mentioned_types(attribute)
        pending += [(each.__module__, each.__name__) for each in reached if _is_ours(each)]
    return api


def _modules() -> list[str]:
    root = Path(raftstorm.__file__).parent
    files = [*root.glob("*.py"), *(file for package in root.iterdir() for file in package.glob("**/*.py"))]
    names = (".".join(file.relative_to(root.parent).with_suffix("").parts) for file in files if file.stem != "__main__")
    return sorted(name.removesuffix(".__init__") for name in names if not name.startswith(INTERNAL))


def record(release: Path) -> None:
    import msgspec

    experiment = importlib.import_module("raftstorm.harness.run.config.experiment").Experiment()
    groups = ("raftstorm.workloads", "raftstorm.systems", "raftstorm.faults")
    interface = {
        "commands": command_options(),
        "experiment": msgspec.to_builtins(experiment),
        "entry_points": {group: entry_points(group=group).names for group in groups},
        "python": {"raftstorm": raftstorm.__all__, "raftstorm.checkers.library": ["MODELS"]},
        "modules": _modules(),
        "api": _api(),
    }
    runs = (
        f"run --cluster sim --seed {seed} --time-limit 6 --rate 40 {SIMULATIONS[seed % len(SIMULATIONS)]}"
        for seed in range(1, 21)
    )
    interface["histories"] = {command: history_digest(command) for command in runs}
    with tempfile.TemporaryDirectory() as scratch, contextlib.chdir(shutil.copytree(release, f"{scratch}/stored")):
        interface["routes"] = route_types(_routes())
        interface["control"] = control_fields()
        interface["json"] = {command: json_fields(command) for command in JSON_COMMANDS}
    (release / "interface.json").write_text(json.dumps(interface, indent=1, sort_keys=True, default=sorted) + "\n")


if __name__ == "__main__":
    record(Path(sys.argv[1]).resolve())
