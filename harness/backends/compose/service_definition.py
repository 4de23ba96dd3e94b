"""Parses one service of a resolved compose file.

Compose 1 prints many values in their short syntax and later versions print the long one, so both are accepted. Every
key is either honoured, listed in `IGNORED_KEYS`, or rejected by name.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from pathlib import Path
from typing import Any, Final, Literal

from raftstorm.checkers.formatting.durations import to_seconds
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node import RestartPolicy
from raftstorm.socket_address import SOCKET_NAME

Config = Mapping[str, Any]

HEALTHY: Final = "service_healthy"
COMPLETED: Final = "service_completed_successfully"
IGNORED_KEYS: Final = frozenset({"annotations", "attach", "develop", "labels", "logging"})
"""Keys that cannot affect a test. Labels are dropped so that no proxy routes real traffic to a test container."""
_SWARM_KEYS: Final = ("labels", "mode", "placement", "update_config", "rollback_config", "endpoint_mode")
"""The keys of `deploy` that Compose ignores too."""
_CREATE_KEYS: Final = ("user", "working_dir", "tty", "stdin_open")
_HOST_KEYS: Final = (
    *("cap_add", "cap_drop", "security_opt", "group_add", "read_only", "init", "oom_score_adj", "pids_limit"),
    *("shm_size", "mem_limit", "mem_reservation", "memswap_limit", "cpu_shares"),
)
_DNS_KEYS: Final = ("dns", "dns_search", "dns_opt")
SUPPORTED_KEYS: Final = frozenset(
    {
        *("image", "build", "platform", "pull_policy", "command", "entrypoint", "environment", "healthcheck"),
        *("volumes", "tmpfs", "configs", "secrets", "depends_on", "restart", "profiles", "deploy", "scale", "cpus"),
        *("ports", "expose", "networks", "network_mode", "links", "hostname", "domainname", "container_name"),
        *("stop_signal", "stop_grace_period"),
        *("extra_hosts", "sysctls", "ulimits", *_CREATE_KEYS, *_HOST_KEYS, *_DNS_KEYS),
    }
)
_CODE_SUFFIXES: Final = (".py", ".js", ".mjs", ".ts", ".rb", ".php", ".go", ".rs", ".java", ".jar", ".cs", ".ex")
_HEALTHCHECK_DURATIONS: Final = {
    "interval": "Interval",
    "timeout": "Timeout",
    "start_period": "StartPeriod",
    "start_interval": "StartInterval",
}


@dataclass(frozen=True)
class Volume:
    """A mount. `source` is a volume name (empty if anonymous), a host path, or the text of an inline file."""

    kind: Literal["volume", "bind", "inline"]
    source: str
    target: str
    read_only: bool = False
    relabel: bool = False
    """True for the SELinux options `z` and `Z`."""
    no_copy: bool = False
    """True if a new volume must not start with the image's files."""

    @property
    def copied(self) -> bool:
        """Whether a run must use a copy of a bind mount, because it would otherwise change the original."""
        return self.relabel or not self.read_only


@dataclass(frozen=True, kw_only=True)
class Service:
    name: str
    image: str | None
    build: Config | None
    build_secrets: Config
    """The definitions of the secrets that `build` uses."""
    platform: str | None
    pull_policy: str
    entrypoint: list[str] | None
    command: list[str] | None
    environment: Mapping[str, str] = field(repr=False)
    volumes: tuple[Volume, ...] = field(repr=False)
    ports: tuple[int, ...]
    """The TCP container ports from `ports` and `expose`, in that order."""
    udp_ports: frozenset[int]
    published: Mapping[int, int]
    """Host port to container port, as written in the file. A run never binds these host ports."""
    is_published: bool
    """True if it publishes a TCP port, with or without a number on the host."""
    hostname: str
    aliases: tuple[str, ...]
    """All DNS names of the service."""
    address: str | None
    """The static IPv4 address."""
    network_of: str | None
    """The service whose network namespace this one shares."""
    offline: bool
    """True for `network_mode: none`."""
    internal: bool
    """True if all of its networks are `internal`, so that it cannot reach the outside."""
    depends_on: Mapping[str, str]
    """The condition to wait for, by service."""
    optional_dependencies: frozenset[str]
    """Those with `required: false`."""
    healthcheck: Config
    """The settings that override the image's health check, in the format of the Docker API."""
    restart_policy: RestartPolicy
    stop_signal: str | None
    stop_grace_period_s: float | None
    create_options: Config
    """Further arguments for docker-py's `create_container`."""
    host_options: Config
    """Arguments for docker-py's `create_host_config`."""
    network_options: Config
    """The host options that belong on the container that owns the network namespace."""

    @property
    def host_names(self) -> set[str]:
        """The names and the address by which other services can refer to this one, in lower case."""
        return {host.lower() for host in (*self.aliases, self.address) if host}

    @property
    def data_volumes(self) -> list[Volume]:
        """Its volumes, except for mounted code and the anonymous volumes inside that, such as /app/node_modules."""
        context = (self.build or {}).get("context")
        binds = [volume for volume in self.volumes if volume.kind == "bind"]
        code = [bind for bind in binds if bind.source == context or _has_code(bind)]
        code_directories = tuple(f"{bind.target}/" for bind in code)
        code += [volume for volume in self.volumes if not volume.source and volume.target.startswith(code_directories)]
        return [volume for volume in self.volumes if volume not in code]


def _has_code(volume: Volume) -> bool:
    """Returns True if a bind-mounted directory, or one directly inside it, has a source file."""
    with suppress(OSError):
        paths = chain(Path(volume.source).glob("*"), Path(volume.source).glob("*/*"))
        return any(path.suffix in _CODE_SUFFIXES for path in islice(paths, 1000))
    return False


def parse_service(name: str, project: Config) -> Service:
    """Parses one of the services of `expand_replicas`. Raises BadInput with a clause that names the offending key."""
    config = project["services"][name]
    if name.startswith("."):  # the name becomes a directory of the run
        raise BadInput("a name that starts with a dot is not supported")
    _check_supported(config)
    ports = list(_ports(config))
    network_of = config.get("network_mode", "").partition("service:")[2] or None
    hostname = config.get("hostname", name)
    return Service(
        name=name,
        image=config.get("image"),
        build=config.get("build"),
        build_secrets=_build_secrets(config, project),
        platform=config.get("platform"),
        pull_policy=config.get("pull_policy", "missing"),
        entrypoint=_arguments(config, "entrypoint"),
        command=_arguments(config, "command"),
        environment={key: str(value) for key, value in config.get("environment", {}).items() if value is not None},
        volumes=(*_volumes(config), *_files(config, project)),
        ports=tuple(dict.fromkeys(target for _, target in ports)),
        udp_ports=frozenset(target for _, target in _ports(config, "udp")),
        published={published: target for published, target in ports if published},
        is_published=any(_ports({"ports": config.get("ports", ())})),
        hostname=hostname,
        aliases=tuple(dict.fromkeys([name, hostname, *_aliases(name, config)])),
        address=_address(config),
        network_of=network_of,
        offline=config.get("network_mode") == "none",
        internal=_is_internal(config, project),
        depends_on=_dependencies(config, project),
        optional_dependencies=frozenset(
            name for name, setting in config.get("depends_on", {}).items() if not setting.get("required", True)
        ),
        healthcheck=_healthcheck(config.get("healthcheck") or {}),
        restart_policy=_restart_policy(config),
        stop_signal=str(config.get("stop_signal") or "") or None,
        stop_grace_period_s=_seconds(config, "stop_grace_period") if "stop_grace_period" in config else None,
        create_options={key: config[key] for key in _CREATE_KEYS if key in config},
        host_options=_host_options(config),
        network_options=_network_options(config),
    )


def outline_service(name: str, project: Config) -> Service:
    """Parses a service that cannot run, from only those of its keys that are valid and say what the service is."""
    config = project["services"][name]
    outline: dict[str, Any] = {"image": config.get("image") or repr(config.get("build"))}
    for key in ("x-aliases", "container_name", "hostname", "entrypoint", "command", "environment", "ports", "expose"):
        with suppress(BadInput, KeyError):  # keep the key only if it is present, and parses on its own
            parse_service("outline", {"services": {"outline": {key: config[key]}}})
            outline[key] = config[key]
    alias = name.lstrip(".")  # a leading dot may be the very reason why the service cannot run
    return replace(parse_service(alias, {"services": {alias: outline}}), name=name)


def _check_keys(config: Config | None, known: Collection[str], prefix: str = "") -> None:
    used = [key for key, value in (config or {}).items() if value and not key.startswith("x-")]
    if unknown := [f"'{prefix}{key}'" for key in used if key not in known]:
        raise BadInput(f"{', '.join(unknown)} {'is' if len(unknown) == 1 else 'are'} not supported")


def _check_supported(config: Config) -> None:
    _check_keys(config, SUPPORTED_KEYS | IGNORED_KEYS)
    deploy = config.get("deploy") or {}
    _check_keys(deploy, ("replicas", "resources", "restart_policy", *_SWARM_KEYS), "deploy.")
    for section, values in deploy.get("resources", {}).items():
        _check_keys(values, ("cpus", "memory", "pids"), f"deploy.resources.{section}.")
    mode = config.get("network_mode", "bridge")
    if mode not in ("bridge", "none") and not mode.startswith("service:"):
        raise BadInput(f"'network_mode: {mode}' is not supported, because each run needs a private network")
    for network, settings in (config.get("networks") or {}).items():
        _check_keys(settings, ("aliases", "priority", "ipv4_address"), f"networks.{network}.")
    if "host-gateway" in str(config.get("extra_hosts")):
        raise BadInput("'extra_hosts' with host-gateway is not supported, because such traffic bypasses partitions")


def _arguments(config: Config, key: str) -> list[str] | None:
    value = config.get(key)
    if not isinstance(value, str):
        return None if value is None else [str(item) for item in value]
    try:
        return shlex.split(value)
    except ValueError as error:
        raise BadInput(f"'{key}' cannot be split into arguments ({error})") from error


def _ports(config: Config, wanted: str = "tcp") -> Iterator[tuple[int | None, int]]:
    """Yields the host port, if fixed, and the container port of each port of one protocol."""
    for entry in [*config.get("ports", ()), *config.get("expose", ())]:
        if isinstance(entry, dict):
            published, target, protocol = entry.get("published"), entry["target"], entry.get("protocol")
        else:  # [[ADDRESS:]HOST-PORT:]CONTAINER-PORT[/PROTOCOL]
            mapping, _, protocol = str(entry).partition("/")
            host_side, _, target = mapping.rpartition(":")
            _, _, published = host_side.rpartition(":")
        if (protocol or "tcp") == wanted:
            host_port = int(str(published)) if str(published).isdecimal() else None
            first, _, last = str(target).partition("-")  # a port, or a range such as 7000-7005
            last = last or first
            if not all(end.isdecimal() and 0 < int(end) < 65536 for end in (first, last)):
                raise BadInput(f"{target!r} in 'ports' or 'expose' is not a valid port")
            for port in range(int(first), int(last) + 1):
                yield host_port, port


def _volumes(config: Config) -> Iterator[Volume]:
    for entry in config.get("volumes", ()):
        if isinstance(entry, str):  # [SOURCE:]TARGET[:OPTIONS]
            source, target, *modes = entry.split(":") if ":" in entry else ("", entry)
            options = ",".join(modes).split(",")
            kind: Literal["volume", "bind"] = "bind" if source.startswith("/") else "volume"
            read_only, relabel, no_copy = "ro" in options, "z" in options or "Z" in options, "nocopy" in options
        elif entry["type"] in ("bind", "volume"):
            _check_keys(entry.get("volume"), ("nocopy",), "volumes.volume.")
            kind, source, target = entry["type"], entry.get("source", ""), entry["target"]
            read_only = bool(entry.get("read_only"))
            relabel = (entry.get("bind") or {}).get("selinux") in ("z", "Z")
            no_copy = bool((entry.get("volume") or {}).get("nocopy"))
        elif entry["type"] == "tmpfs":  # it is a host option
            continue
        else:
            raise BadInput(f"'volumes' of type {entry['type']} are not supported")
        if kind == "bind":
            _check_no_socket("volumes", source, is_copied=relabel or not read_only)
            source = os.path.realpath(source)
        yield Volume(kind, source, os.path.normpath(target), read_only, relabel, no_copy)


def _check_no_socket(key: str, source: str, *, is_copied: bool = False) -> None:
    """Raises BadInput if a mount is or contains a socket, pipe or device, which even a read-only mount can write to.

    A directory that is copied is harmless. So is a run's control socket, which is often in the project's directory."""
    if os.path.exists(source) and not (os.path.isfile(source) or os.path.isdir(source)):
        raise BadInput(f"'{key}' mounts the socket or device {source}, which a run cannot isolate")
    directories = [] if is_copied else [source]
    for directory in directories:  # the list grows during the loop
        with suppress(OSError), os.scandir(directory) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    directories.append(entry.path)
                elif not (entry.is_symlink() or entry.is_file() or entry.name.removesuffix(".new") == SOCKET_NAME):
                    raise BadInput(
                        f"'{key}' mounts {source} with the socket or device {entry.path}, which a run cannot isolate"
                    )


def _files(config: Config, project: Config) -> Iterator[Volume]:
    """Yields configs and secrets as read-only files."""
    for key, directory in (("configs", "/"), ("secrets", "/run/secrets")):
        for entry in config.get(key, ()):
            use = {"source": entry} if isinstance(entry, str) else entry
            _check_keys(use, ("source", "target"), f"{key}.")
            definition = project.get(key, {}).get(use["source"]) or {}
            target = os.path.join(directory, use.get("target") or use["source"])
            content = definition.get("content")
            if os.path.exists(definition.get("file", "")):
                _check_no_socket(key, definition["file"])
                yield Volume("bind", os.path.realpath(definition["file"]), target, read_only=True)
            elif content is not None:
                yield Volume("inline", content, target, read_only=True)
            else:
                raise BadInput(f"'{key}.{use['source']}' needs an existing 'file', 'content' or 'environment' variable")


def _build_secrets(config: Config, project: Config) -> dict[str, Config]:
    build = config.get("build")
    uses = build.get("secrets", ()) if isinstance(build, dict) else ()
    names = [use if isinstance(use, str) else use["source"] for use in uses]
    return {name: project.get("secrets", {}).get(name) for name in names}


def _aliases(name: str, config: Config) -> Iterator[str]:
    yield from config.get("x-aliases", ())
    if "container_name" in config:
        yield config["container_name"]
    if "domainname" in config:
        yield f"{config.get('hostname', name)}.{config['domainname']}"
    for settings in (config.get("networks") or {}).values():
        yield from (settings or {}).get("aliases", ())


def _address(config: Config) -> str | None:
    settings = [network or {} for network in (config.get("networks") or {}).values()]
    addresses = [str(network["ipv4_address"]) for network in settings if network.get("ipv4_address")]
    if len(addresses) > 1:
        raise BadInput("'ipv4_address' on several networks is not supported, as a run has one network")
    return next(iter(addresses), None)


def _is_internal(config: Config, project: Config) -> bool:
    networks = [(project.get("networks") or {}).get(name) or {} for name in config.get("networks") or ["default"]]
    return "network_mode" not in config and all(network.get("internal") for network in networks)


def _dependencies(config: Config, project: Config) -> dict[str, str]:
    settings: dict[str, Config] = config.get("depends_on", {})
    for name, setting in settings.items():
        if name not in project["services"] and setting.get("required", True):
            raise BadInput(f"'depends_on' names {name}, which is not an enabled service")
    return {
        name: setting.get("condition", "service_started")
        for name, setting in settings.items()
        if name in project["services"]
    }


def _healthcheck(config: Config) -> dict[str, Any]:
    test = ["NONE"] if config.get("disable") else config.get("test")
    check = {"Test": ["CMD-SHELL", test] if isinstance(test, str) else test, "Retries": config.get("retries")}
    for key, api_key in _HEALTHCHECK_DURATIONS.items():
        check[api_key] = round(_seconds(config, key) * 1e9)
    return {key: value for key, value in check.items() if value}


def _seconds(config: Config, key: str) -> float:
    try:
        return to_seconds(str(config.get(key) or 0))
    except ValueError as error:
        raise BadInput(f"'{key}' is invalid: {error}") from error


def _restart_policy(config: Config) -> RestartPolicy:
    """As in Compose, `deploy.restart_policy` overrides `restart`."""
    condition, _, limit = str(config.get("restart") or "no").partition(":")
    if (policy := (config.get("deploy") or {}).get("restart_policy")) is not None:
        condition, limit = policy.get("condition", "any"), str(policy.get("max_attempts", ""))
    restarts = condition not in ("no", "none")
    max_attempts = int(limit) if limit.isdecimal() else 0
    on_success = restarts and condition != "on-failure"
    return RestartPolicy(on_failure=restarts, on_success=on_success, max_restarts=max_attempts or None)


def _host_options(config: Config) -> dict[str, Any]:
    resources = (config.get("deploy") or {}).get("resources", {})
    limits = resources.get("limits", {})
    options = {
        "mem_limit": limits.get("memory"),
        "mem_reservation": resources.get("reservations", {}).get("memory"),
        "pids_limit": limits.get("pids"),
        "nano_cpus": int(float(config.get("cpus") or limits.get("cpus") or 0) * 1e9),
        "sysctls": {key: value for key, value in config.get("sysctls", {}).items() if not key.startswith("net.")},
        "ulimits": [
            {"name": name, **(limit if isinstance(limit, dict) else {"soft": limit, "hard": limit})}
            for name, limit in config.get("ulimits", {}).items()
        ],
        "tmpfs": [*_as_list(config.get("tmpfs")), *_tmpfs_volumes(config)],
        **{key: config[key] for key in _HOST_KEYS if key in config},
    }
    return {key: value for key, value in options.items() if value}


def _tmpfs_volumes(config: Config) -> Iterator[str]:
    for entry in config.get("volumes", ()):
        if isinstance(entry, dict) and entry["type"] == "tmpfs":
            settings = entry.get("tmpfs", {})
            yield f"{entry['target']}:size={settings.get('size', '50%')},mode={settings.get('mode', 0o1777):o}"


def _network_options(config: Config) -> dict[str, Any]:
    hosts = config.get("extra_hosts", {})
    options = {
        "extra_hosts": hosts if isinstance(hosts, dict) else [entry.replace("=", ":", 1) for entry in hosts],
        "sysctls": {key: value for key, value in config.get("sysctls", {}).items() if key.startswith("net.")},
        **{key: _as_list(config.get(key)) for key in _DNS_KEYS},
    }
    return {key: value for key, value in options.items() if value}


def _as_list(value: str | list[str] | None) -> list[str]:
    return [value] if isinstance(value, str) else value or []
