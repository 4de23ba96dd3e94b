"""Recognises what a service runs, from its command, image and name.

The result only ranks guesses. Software that is not listed here is grouped and given a port from the file alone.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from enum import IntEnum
from itertools import dropwhile, pairwise, takewhile
from pathlib import Path
from posixpath import basename, dirname
from typing import Final, NamedTuple

from raftstorm.harness.backends.compose.service_definition import Service


class Tier(IntEnum):
    """What a program is for. Where several could serve the clients, the highest does."""

    TOOL = 0
    """Watches or uses the cluster without being part of it."""
    INTERNAL = 1
    """A part of a cluster that clients do not connect to."""
    PROXY = 2
    UNKNOWN = 3
    BACKING = 4
    """Serves clients if it is alone, but usually supports another system."""
    STORE = 5
    FRONT = 6
    """The part of a cluster that clients connect to, such as a query router."""


class Software(NamedTuple):
    name: str = ""
    tier: Tier = Tier.UNKNOWN
    port: int | None = None
    """The default client port."""


# Each word is the name of a program, with its default client port if it has one.
_PROGRAMS: Final = {
    Tier.FRONT: "mongos:27017 vtgate:15306 graphd:9669 filer:8888",
    Tier.INTERNAL: "pd tikv tiflash ticdc keeper:9181 sentinel:26379 configsvr shardsvr vttablet vtctld metad storaged "
    "bookie ndbd mgmd",
    Tier.PROXY: "haproxy nginx traefik envoy caddy pgpool:5432 pgbouncer:6432 pgcat:6432 proxysql:6033 maxscale:4006 "
    "router:6446 mysqlrouter:6446 odyssey:6432 pgdog:6432 twemproxy:22121 nutcracker:22121 predixy:7617 chproxy",
    Tier.BACKING: "etcd:2379 zookeeper:2181 zk:2181 consul:8500 minio:9000",
    Tier.STORE: "tidb:4000 patroni:5432 spilo:5432 postgres:5432 postgresql:5432 citus:5432 timescaledb:5432 "
    "mysql:3306 mysqld:3306 mariadb:3306 galera:3306 xtradb:3306 mongo:27017 mongod:27017 mongodb:27017 redis:6379 "
    "valkey:6379 keydb:6379 kafka:9092 redpanda:9092 pulsar:6650 rabbitmq:5672 nats:4222 emqx:1883 cassandra:9042 "
    "scylla:9042 cockroach:26257 yugabyte:5433 clickhouse:8123 elasticsearch:9200 opensearch:9200 solr:8983 "
    "couchdb:5984 couchbase:11210 vault:8200 rqlite:4001 neo4j:7687 hazelcast:5701 qdrant:6333 aerospike:3000 "
    "postgis:5432 pgvector:5432 mssql:1433 memcached:11211 dragonfly:6379 influxdb:8086 meilisearch:7700 "
    "mosquitto:1883 activemq:61616 dynamodb:8000",
}
KNOWN: Final = {
    name: Software(name, tier, int(port) if port else None)
    for tier, entries in _PROGRAMS.items()
    for name, _, port in (entry.partition(":") for entry in entries.split())
}
_TOOL: Final = re.compile(
    r"\b(\w*ui|gui|console|dashboard|\w*exporter|monitoring|\w+admin|adminer|grafana|prometheus|pushgateway|"
    r"alertmanager|cadvisor|jaeger|zipkin|kibana|dashboards|cerebro|kafdrop|akhq|kowl|portainer|dozzle|\w*insight|"
    r"commander|mongo express|zoonavigator|vision|tispark|schema registry|kafka (connect|rest|manager)|ksql\w*|"
    r"control center|logstash|(file|metric|heart|packet|audit)beat|promtail|telegraf|workbench|studio|"
    r"flower|certbot|watchtower|autoheal|ngrok)\b"
)
_TOOL_VENDORS: Final = ("grafana", "prom", "jaegertracing", "otel", "openzipkin")
_INTERNAL_NAME: Final = re.compile(
    r"\b(controller|arbiter|witness|config|cfg|configsvr|keeper|sentinel|work(?:er)?|monitor|\w*storage|datanode)\b"
)
_FRONT_NAME: Final = re.compile(r"\b(frontend|gateway)\b")
_ROLE_VARIABLE: Final = re.compile(r"(^|[_.])(roles?|target|service_?type|node_?type)$", re.IGNORECASE)
_WAITING: Final = frozenset({"wait", "sleep", "tail", "done", "fi"})
_SHELL_OPTION: Final = re.compile(r"-[elx]*c[ex]*|--|-\S+=\S*")
_INTERPRETER: Final = re.compile(r"python[\d.]*|node|bun|ruby|php|perl|dotnet")
_EXPOSED: Final = re.compile(r"([1-9][0-9]{0,4})(/tcp)?")
_SHELLS: Final = frozenset({"sh", "bash", "ash", "exec", "env", "tini", "dumb-init"})
MAX_CONFIG_BYTES: Final = 1 << 20


def words(text: str) -> list[str]:
    return re.findall(r"[a-z]+(?:4j)?", text.lower())


def repository(service: Service) -> str:
    """Returns the image without its version, or a description of the build."""
    return re.sub(r"(:[^/@]*)?(@.*)?$", "", service.image) if service.image else repr(service.build)


def vendor(service: Service) -> str:
    """Returns "grafana" for the image grafana/loki, and nothing for an official image."""
    return basename(dirname(repository(service))) if service.image else ""


def arguments(service: Service) -> list[str]:
    """Returns the words of the entrypoint and command, including those of an inline shell script."""
    return " ".join([*(service.entrypoint or ()), *(service.command or ())]).split()


def program(service: Service) -> tuple[str, ...]:
    """Returns the executable and its subcommands, such as ("etcd", "gateway", "start"). Empty means the default."""
    argv = list(dropwhile(_starts_shell, _main_command(service)))
    if not argv or argv[0].startswith("-"):
        return ()
    if _INTERPRETER.fullmatch(basename(argv[0])):  # use the script, since one image may hold several services
        argv = list(dropwhile(lambda word: word.startswith("-"), argv[1:])) or argv
    subcommands = takewhile(lambda word: re.fullmatch(r"[a-z][a-z-]*", word) and word not in service.aliases, argv[1:])
    return (basename(argv[0]), *subcommands)


def _main_command(service: Service) -> list[str]:
    """Returns the words of a service's command. Of a shell script, it takes the last command that does not wait."""
    commands = [command.split() for command in re.split(r";|&&|\s&\s", " ".join(arguments(service)))]
    return next((command for command in reversed(commands) if command and command[0] not in _WAITING), commands[0])


def _starts_shell(word: str) -> bool:
    return basename(word) in _SHELLS or bool(_SHELL_OPTION.fullmatch(word))


def settings(service: Service) -> Iterator[tuple[str, str]]:
    """Yields the variables and command-line options as lower-case names and values.

    `run --id=1 --port 80` gives ("", "run"), ("--id", "1"), ("--port", "") and ("--port", "80")."""
    yield from ((key.lower(), value.lower()) for key, value in service.environment.items())
    option_awaiting_value = ""
    for word in map(str.lower, arguments(service)):
        if word.startswith("-"):
            option, _, value = word.partition("=")
        else:
            option, value = option_awaiting_value, word
        yield option, value.strip("'\";")
        option_awaiting_value = "" if value else option


def configuration(service: Service) -> str:
    """Returns a service's mounted files without their comments, and then its variables and its command."""
    parts: list[str] = []
    for source in (Path(volume.source) for volume in service.volumes if volume.kind == "bind" and volume.source):
        with suppress(OSError):
            files = [path for path in sorted(source.glob("*.c*nf")) or [source] if path.is_file()]
            texts = (path.read_text("utf-8", "replace") for path in files if path.stat().st_size < MAX_CONFIG_BYTES)
            parts += [re.sub(r"(^|\s)#.*", "", text) for text in texts]
    words = [*(service.entrypoint or ()), *(service.command or ())]
    quoted = (_quoted(word) if before.startswith("--") else word for before, word in pairwise(["", *words]))
    return "\n".join([*parts, *map("=".join, service.environment.items()), " ".join(" ".join(quoted).split())])


def _quoted(value: str) -> str:
    if not re.search(r"""[\s;'"]""", value):
        return value
    return f"'{value}'" if '"' in value else f'"{value}"'


def _dockerfile(service: Service) -> str:
    build = service.build or {}
    try:
        path = Path(build["context"], build.get("dockerfile", "Dockerfile"))
        return str(build.get("dockerfile_inline") or path.read_text("utf-8-sig", errors="replace"))
    except (KeyError, OSError):  # it has no build, or a remote one
        return ""


def exposed_ports(service: Service) -> tuple[int, ...]:
    """Returns the TCP ports that the built stage of a service's Dockerfile exposes, or inherits from another stage."""
    ports_by_stage: dict[str, list[int]] = {}
    ports: list[int] = []  # those of the current stage
    for line in re.sub(r"\\\s*\n", " ", _dockerfile(service).lower()).splitlines():
        tokens = [word for word in line.split() if not word.startswith("--")]
        if not tokens:
            continue
        instruction, *operands = tokens
        if instruction == "from" and operands:  # FROM BASE [AS NAME]
            ports = list(ports_by_stage.get(operands[0], ()))
            ports_by_stage[operands[-1]] = ports  # the same list, which the stage's EXPOSE lines then extend
        elif instruction == "expose":
            ports += [int(match[1]) for match in map(_EXPOSED.fullmatch, operands) if match]
    target = str((service.build or {}).get("target")).lower()
    return tuple(ports_by_stage.get(target, ports))


def configured_roles(service: Service) -> list[str]:
    """Returns the words in variables such as KAFKA_PROCESS_ROLES."""
    values = (value for key, value in service.environment.items() if _ROLE_VARIABLE.search(key))
    return sorted({word for value in values for word in words(value)})


def image_words(service: Service) -> list[str]:
    return words(basename(repository(service))) if service.image else []


def is_tool_image(service: Service) -> bool:
    """Returns True for a well-known tool, whatever the service's name. Celery's dashboard runs from any image."""
    if service.build:  # it may only add a configuration to the tool's image
        bases = re.findall(r"^\s*from\s+(?:--\S+\s+)*(\S+)", _dockerfile(service), re.IGNORECASE | re.MULTILINE)
        service = replace(service, image=bases[-1] if bases else None)
    is_known = vendor(service) in _TOOL_VENDORS or bool(_TOOL.search(" ".join(image_words(service))))
    return is_known or "flower" in arguments(service)


def recognise(service: Service) -> Software:
    """Returns the well-known server that a service runs. One image often holds several, so the command counts too."""
    flags = [word.lstrip("-") for word in arguments(service) if word in ("--sentinel", "--configsvr", "--shardsvr")]
    for source in (flags, words(" ".join(program(service)[:2])), image_words(service), words(service.name)):
        if matches := [KNOWN[word] for word in source if word in KNOWN]:
            # A store's name counts last: "redis-sentinel" is a sentinel, and "clickhouse-keeper" a keeper.
            non_stores = [software for software in matches if software.tier != Tier.STORE]
            return min(non_stores, key=lambda software: software.tier, default=matches[0])
    return Software()


def identify(service: Service) -> Software:
    """Like `recognise`, for a service of a cluster. There, a name such as "controller" or "gateway" gives its tier."""
    name, software = " ".join(words(service.name)), recognise(service)
    if _TOOL.search(" ".join(image_words(service))) or _TOOL.search(name):
        return Software("tool", Tier.TOOL)
    if software.tier not in (Tier.STORE, Tier.UNKNOWN):
        return software
    if internal := _INTERNAL_NAME.search(name) or _INTERNAL_NAME.fullmatch(" ".join(configured_roles(service))):
        return KNOWN.get(internal[1], Software(internal[1], Tier.INTERNAL))
    if "mongos" in name.split():
        return KNOWN["mongos"]
    front = _FRONT_NAME.search(name)
    return Software(front[1], Tier.FRONT) if front and not software.name else software
