"""The ready-made clients on compose files as people write them, with the commands of the README.

setups/ has the files. Two short tests run in CI, and the others are slow.
"""

import json
import os
import shutil
import subprocess
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest
import yaml

from tests.end_to_end.processes import EXTENDED, MAIN, finish, start

pytestmark = pytest.mark.docker
slow = pytest.mark.slow
needs_mysql = pytest.mark.skipif("MYSQL_PREFIX" not in os.environ, reason="set MYSQL_PREFIX: see CONTRIBUTING.md")
needs_redis = pytest.mark.skipif("REDIS_PREFIX" not in os.environ, reason="set REDIS_PREFIX: see CONTRIBUTING.md")

SETUPS = Path(__file__).parent / "setups"
COMPOSE = "--compose docker-compose.yml"
SHORT = "--seed 1 --time-limit 8 --rate 40"
NO_FAULTS = f"{SHORT} --nemesis none --not-promised durability"
LIMIT = "limit of the servers' settings: "


class Result(NamedTuple):
    code: int
    text: str
    """All that the command has printed, on one line."""
    runs: list[Path]

    def stored(self, name):
        return json.loads((self.runs[-1] / f"{name}.json").read_text())

    @property
    def clients(self):
        return [
            f"{node['name']}:{node['client_ports'][0]}" for node in self.stored("run")["topology"] if node["clients"]
        ]


@cache
def build(image):
    if image.startswith("raftstorm-test/"):
        subprocess.run([SETUPS / "images" / "build.sh", image.partition("/")[2]], check=True)


@pytest.fixture
def raftstorm(tmp_path):
    """Runs a command in a copy of a set-up, with variables for its compose file."""

    def run(setup, command, program=MAIN, **variables):
        shutil.copytree(SETUPS / setup, tmp_path, dirs_exist_ok=True)
        for service in yaml.safe_load((tmp_path / "docker-compose.yml").read_text())["services"].values():
            build(service["image"])
        code, out, err = finish(start(tmp_path, *command.split(), environment=variables, program=program), 600)
        print(err, out)
        return Result(code, " ".join(f"{err} {out}".split()), sorted(tmp_path.glob("results/runs/2*")))

    return run


def test_a_search_of_a_default_redis_states_its_limit_first_and_marks_what_that_explains(raftstorm):
    result = raftstorm("plain-redis", f"explore {COMPOSE} --system redis --runs 1 --jobs 1 --seed 1 --nemesis kill")
    assert result.code == 1
    before, _, failures = result.text.partition("INVALID")
    assert f"{LIMIT}Without `appendonly yes`" in before
    assert "by design: Without `appendonly yes`" in failures
    assert "pass --not-promised durability,register,set,counter" in failures


def test_a_run_through_pgbouncer_is_valid_in_every_form(raftstorm):
    options = "--seed 1 --time-limit 1 --nemesis none --not-promised durability --workload append,set,counter"
    result = raftstorm(
        "pgbouncer", f"run {COMPOSE} --system postgres {options} --param level=repeatable-read", EXTENDED
    )
    forms = result.stored("run")["forms"]
    assert (result.code, result.clients, forms["unsupported"], forms["failing"]) == (0, ["pgbouncer:6432"], {}, {})
    assert "prepared" in forms["tested"]


@slow
@pytest.mark.parametrize(
    ("setup", "system", "variables", "clients"),
    [
        ("pgbouncer", "postgres", {}, ["pgbouncer:6432"]),
        ("haproxy", "postgres", {}, ["haproxy:5000"]),
        ("pgpool", "postgres", {}, ["pgpool:9999"]),
        ("ports", "postgres", {}, ["cockroach:26257"]),
        ("postgres", "postgres", {"INITDB_ARGS": "-E SQL_ASCII --locale=C"}, ["db:5432"]),
        ("postgres", "postgres", {"INIT": "no-recovery-function"}, ["db:5432"]),
        ("mariadb-replica", "mysql", {}, ["mariadb-primary:3306", "mariadb-replica:3306"]),
        ("redis-conf", "redis", {}, ["redis-primary:6380", "redis-replica:6380"]),
        ("twemproxy", "redis", {}, ["twemproxy:22121"]),
        ("postgres-synchronous", "postgres", {}, ["primary:5432", "standby:5432"]),
        ("mariadb-haproxy", "mysql", {}, ["haproxy:3307"]),
        ("redis-haproxy", "redis", {}, ["haproxy:6379"]),
        ("redis-cluster", "redis", {}, ["node1:7000", "node2:7000", "node3:7000"]),
        ("redis-hardened", "redis", {}, ["redis:6379"]),
    ],
    ids=lambda value: value if isinstance(value, str) else "-".join(value)[:20] if isinstance(value, dict) else "",
)
def test_the_compose_file_is_enough(setup, system, variables, clients, raftstorm):
    known_bug = "--forms=-tid-range" if system == "postgres" else ""
    result = raftstorm(setup, f"run {COMPOSE} --system {system} {NO_FAULTS} {known_bug}", **variables)
    assert (result.code, result.clients, "not whole" in result.text) == (0, clients, False)


@slow
def test_init_sends_the_clients_through_the_pooler_whose_faults_then_count(raftstorm):
    assert raftstorm("pgbouncer", f"init {COMPOSE}").code == 0
    run = "run raftstorm.toml --seed 1 --time-limit 12 --rate 60 --forms plain --workload register"
    result = raftstorm("pgbouncer", f"{run} --nemesis kill@pgbouncer")
    assert (result.code, result.clients) == (0, ["pgbouncer:6432"])
    result = raftstorm("pgbouncer", f"{run} --nemesis kill@pgbouncer --services pg:clients,pgbouncer")
    assert (result.code, "No request was seen to pass pgbouncer" in result.text) == (2, True)


@slow
def test_the_maintenance_faults_work_through_pgbouncer(raftstorm):
    options = "--time-limit 20 --nemesis-interval 1 --nemesis vacuum,reindex,alter-table --workload set --seed 1"
    assert raftstorm("pgbouncer", f"run {COMPOSE} --system postgres {options}").code == 0


@slow
def test_a_user_who_may_not_call_info_still_finds_the_primary(raftstorm):
    login = "--param username=app --param password=app-example"
    options = "--schedule cut.toml --time-limit 7 --rate 60 --forms plain --not-promised durability"
    result = raftstorm("redis-acl", f"run {COMPOSE} --system redis {options} {login}")
    tested = (result.runs[-1] / "verdict.json").read_text()
    assert (result.code, "redis2, redis3 served no request (not-leader" in tested) == (0, True)


@slow
def test_a_fenced_primary_gets_no_write_and_serves_no_read(raftstorm):
    options = "--schedule failover.toml --time-limit 14 --rate 40 --forms plain --workload register,set --seed 1"
    result = raftstorm("fenced", f"run {COMPOSE} --system system.py {options}")
    assert result.code == 0
    assert "not-leader: read-only" in (result.runs[-1] / "history.jsonl").read_text()


@slow
@pytest.mark.parametrize(
    ("setup", "options", "variables", "words"),
    [
        (
            "plain-redis",
            "redis --param password=wrong",
            {},
            ["redis:6379 denied", "invalid", "--param password"],
        ),
        ("haproxy", "postgres --param user=nobody", {}, ["haproxy:5000 denied", "nobody", "--param user"]),
        ("postgres", "postgres --param schema=public", {"INIT": "own-table"}, ["table items", "--param schema"]),
        ("mariadb-replica", "mysql", {"REPLICA_OPTIONS": ""}, ["mariadb-replica accepts writes", "read_only"]),
        ("pgbouncer", "postgres", {"MODE": "statement"}, ["pgbouncer allows no transactions", "pool_mode"]),
    ],
    ids=["password", "user", "own-table", "unknown-role", "statement-mode"],
)
def test_what_waiting_cannot_cure_ends_the_start(setup, options, variables, words, raftstorm):
    result = raftstorm(setup, f"run {COMPOSE} {NO_FAULTS} --system {options}", **variables)
    assert result.code == 3
    assert [word for word in words if word not in result.text] == []


@slow
def test_a_search_of_sentinel_states_its_limits_first(raftstorm):
    result = raftstorm("sentinel", f"explore {COMPOSE} --system redis --minutes 2 --keep-going --jobs 1 --seed 1")
    assert result.code in (0, 1)
    assert result.text.index(f"{LIMIT}Replication is asynchronous") < result.text.index("VALID")


@slow
@needs_mysql
def test_the_faults_wait_until_the_group_has_formed(raftstorm):
    options = "--workload set --forms plain --schedule early.toml --time-limit 45 --call-timeout 60"
    result = raftstorm("group-replication", f"run {COMPOSE} --system mysql {options} --not-promised durability")
    run = result.stored("run")
    began_ns = next(phase["begin"] for phase in run["phases"] if phase["name"] == "main")
    polls = map(json.loads, (result.runs[-1] / "status.jsonl").read_text().splitlines())
    applied = {poll["node"]: poll.get("applied", 0) for poll in polls if poll["time"] < began_ns + 1e9}
    assert (result.code, "not whole" in result.text, "limits" in run) == (0, False, False)
    assert min(applied.values()) > 10


@slow
@needs_mysql
def test_several_primaries_of_a_group_are_a_limit_that_a_weaker_level_lifts(raftstorm):
    command = f"run {COMPOSE} --system mysql {NO_FAULTS} --forms plain --workload append,claims --rate 100"
    several = {"EXTRA": "--group-replication-single-primary-mode=OFF"}
    result = raftstorm("group-replication", command, **several)
    assert (result.code, f"{LIMIT}Multi-primary Group Replication is not" in result.text) == (1, True)
    assert "By design? Multi-primary" in result.text
    result = raftstorm("group-replication", f"{command} --param level=repeatable-read", **several)
    assert (result.code, LIMIT in result.text) == (0, False)


@slow
@pytest.mark.parametrize(
    ("setup", "options", "statement"),
    [
        ("postgres", "postgres --nemesis none --workload append --forms tid-range --rate 300", "ctid > '(0,0)'"),
        pytest.param(
            "mysql-9",
            "mysql --nemesis none --workload register --forms unique-key,replace-into,pauses --rate 300 --keys 2",
            "replace into",
            marks=needs_mysql,
        ),
        pytest.param(
            "redis-8", "redis --nemesis kill --workload register --forms hpersist", "HPERSIST", marks=needs_redis
        ),
    ],
    ids=["tid-range-scan", "missing-row", "lost-field"],
)
def test_a_known_bug_is_found_and_reduced_to_a_program(setup, options, statement, raftstorm, tmp_path):
    result = raftstorm(setup, f"run {COMPOSE} --seed 1 --time-limit 20 --system {options}")
    assert result.code == 1
    assert raftstorm(setup, f"shrink {result.runs[-1]} --minutes 4 --jobs 1").code == 0
    [program] = tmp_path.glob("results/**/reproduce.py")
    assert statement in program.read_text()
