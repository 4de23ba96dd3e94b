"""Recognises what a service runs, from its command, image and name.

The result only ranks guesses. Software that is not listed here is grouped and given a port from the file alone.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from enum import IntEnum
from itertools import dropwhile, takewhile
from pathlib import Path
from typing import Final, NamedTuple

from raftstorm.harness.backends.compose.service_definition import Service


class Tier(IntEnum):
    """What a program is for. Where several could serve the clients, the highest does."""

    TOOL = 0
    """Watches or uses the cluster without being part of it."""
    INTERNAL = 1
    PROXY = 2
    UNKNOWN = 3
    BACKING = 4
    """Serves clients if it is alone, but usually supports another system."""
    STORE = 5
    FRONT = 6


class Software(NamedTuple):
    name: str = ""
    tier: Tier = Tier.UNKNOWN
    port: int | None = None
    """The default client port."""


_PROGRAMS: Final = {
    Tier.FRONT: "mongos:27017 vtgate:15306 graphd:9669 filer:8888",
    Tier.INTERNAL: "pd tikv tiflash ticdc keeper:9181 sentinel:26379 configsvr shardsvr vttablet vtctld metad storaged "
    "bookie ndbd mgmd",
    Tier.PROXY: "haproxy nginx traefik envoy caddy pgpool:5432 pgbouncer:6432 pgcat:6432 proxysql:6033 maxscale:4006 "
    "router:6446 chproxy",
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
_TIER_NAME: Final = re.compile(
    r"\b(controller|arbiter|witness|config|cfg|configsvr|keeper|sentinel|work(?:er)?|monitor|\w*storage|datanode)\b"
)
_FRONT_NAME: Final = re.compile(r"\b(frontend|gateway)\b")
_ROLE_VARIABLE: Final = re.compile(r"(^|[_.])(roles?|target|service_?type|node_?type)$", re.IGNORECASE)
_WAITING: Final = frozenset({"wait", "sleep", "tail", "done", "fi"})
_SHELL_OPTION: Final = re.compile(r"-[elx]*c[ex]*|--|-\S+=\S*")
_INTERPRETER: Final = re.compile(r"python[\d.]*|node|bun|ruby|php|perl|dotnet")
_EXPOSED: Final = re.compile(r"([1-9][0-9]{0,4})(/tcp)?")
_SHELLS: Final = frozenset({"sh", "bash", "ash", "exec", "env", "tini", "dumb-init"})


def words(text: str) -> list[str]:
    return re.findall(r"[a-z]+(?:4j)?", text.lower())


def repository(service: Service) -> str:
    """Returns the image without its version, or a description of the build."""
    return re.sub(r"(:[^/@]*)?(@.*)?$", "", service.image) if service.image else repr(service.build)


def vendor(service: Service) -> str:
    """Returns "grafana" for the image grafana/loki, and nothing for an official image."""
    return repository(service).rpartition("/")[0].rpartition("/")[2] if service.image else ""


def arguments(service: Service) -> list[str]:
    """Returns the words of the entrypoint and command, including those of an inline shell script."""
    return " ".join([*(service.entrypoint or ()), *(service.command or ())]).split()


def program(service: Service) -> tuple[str, ...]:
    """Returns the executable and its subcommands, such as ("etcd", "gateway", "start"). Empty means the default.

    In a shell script, that is the last command that does more than wait."""
    commands = [command.split() for command in re.split(r";|&&|\s&\s", " ".join(arguments(service)))]
    argv = next((each for each in reversed(commands) if each and each[0] not in _WAITING), commands[0])
    while argv and (argv[0].rpartition("/")[2] in _SHELLS or _SHELL_OPTION.fullmatch(argv[0])):
        del argv[0]
    if not argv or argv[0].startswith("-"):
        return ()
    if _INTERPRETER.fullmatch(argv[0].rpartition("/")[2]):  # one image often has the scripts of several services
        argv = [*dropwhile(lambda word: word.startswith("-"), argv[1:])] or argv
    subcommands = takewhile(lambda word: re.fullmatch(r"[a-z][a-z-]*", word) and word not in service.aliases, argv[1:])
    return (argv[0].rpartition("/")[2], *subcommands)


def settings(service: Service) -> Iterator[tuple[str, str]]:
    """Yields the variables and command-line options as lower-case names and values."""
    yield from ((key.lower(), value.lower()) for key, value in service.environment.items())
    option = ""
    for word in map(str.lower, arguments(service)):
        if word.startswith("-"):
            option, _, word = word.partition("=")
        yield option, word.strip("'\";")
        if word:  # otherwise the option's value is the next word
            option = ""


def _dockerfile(service: Service) -> str:
    build = service.build or {}
    try:
        path = Path(build["context"], build.get("dockerfile", "Dockerfile"))
        return str(build.get("dockerfile_inline") or path.read_text("utf-8-sig", errors="replace"))
    except (KeyError, OSError):  # it has no build, or a remote one
        return ""


def exposed_ports(service: Service) -> tuple[int, ...]:
    """Returns the TCP ports that the built stage of a service's Dockerfile exposes, or inherits from another stage."""
    build, text = service.build or {}, _dockerfile(service)
    stages: dict[str, list[int]] = {}
    ports: list[int] = []
    for line in re.sub(r"\\\s*\n", " ", text.lower()).splitlines():
        instruction, *words = [word for word in line.split() if not word.startswith("--")] or [""]
        if instruction == "from" and words:
            ports = list(stages.get(words[0], ()))  # FROM BASE [AS NAME]
            stages[words[-1]] = ports
        elif instruction == "expose":
            ports += [int(match[1]) for word in words if (match := _EXPOSED.fullmatch(word))]
    return tuple(stages.get(str(build.get("target")).lower(), ports))


def configured_roles(service: Service) -> list[str]:
    """Returns the words in variables such as KAFKA_PROCESS_ROLES."""
    values = (value for key, value in service.environment.items() if _ROLE_VARIABLE.search(key))
    return sorted({word for value in values for word in words(value)})


def _image_words(service: Service) -> list[str]:
    return words(repository(service).rpartition("/")[2] if service.image else "")


def is_tool_image(service: Service) -> bool:
    """Returns True for a well-known tool, whatever the service's name. Celery's dashboard runs from any image."""
    if service.build:  # it may only add a configuration to the tool's image
        bases = re.findall(r"^\s*from\s+(?:--\S+\s+)*(\S+)", _dockerfile(service), re.IGNORECASE | re.MULTILINE)
        service = replace(service, image=bases[-1] if bases else None)
    is_known = vendor(service) in _TOOL_VENDORS or bool(_TOOL.search(" ".join(_image_words(service))))
    return is_known or "flower" in arguments(service)


def recognise(service: Service) -> Software:
    """Returns the well-known server that a service runs. One image often holds several, so the command counts too."""
    flags = [word.lstrip("-") for word in arguments(service) if word in ("--sentinel", "--configsvr", "--shardsvr")]
    for source in (flags, words(" ".join(program(service)[:2])), _image_words(service), words(service.name)):
        if found := [KNOWN[word] for word in source if word in KNOWN]:
            # "redis-sentinel" is a sentinel, and "clickhouse-keeper" a keeper.
            return min(found, key=lambda candidate: (candidate.tier == Tier.STORE, candidate.tier))
    return Software()


def identify(service: Service) -> Software:
    """Returns what a service of a cluster runs. There, its name often tells its tier."""
    name, software = words(service.name), recognise(service)
    if _TOOL.search(" ".join(_image_words(service))) or _TOOL.search(" ".join(name)):
        return Software("tool", Tier.TOOL)
    if software.tier in (Tier.STORE, Tier.UNKNOWN):
        match = _TIER_NAME.search(" ".join(name)) or _TIER_NAME.fullmatch(" ".join(configured_roles(service)))
        if match:
            return KNOWN.get(match[1], Software(match[1], Tier.INTERNAL))
        if "mongos" in name:
            return KNOWN["mongos"]
        if not software.name and (match := _FRONT_NAME.search(" ".join(name))):
            return Software(match[1], Tier.FRONT)
    return software
