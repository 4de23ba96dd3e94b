"""The SQL clients against a scripted driver, and briefly against real servers."""

import re
from types import SimpleNamespace

import psycopg
import pymysql
import pytest

import raftstorm
from raftstorm.client import Definite, Indefinite, NotLeader, Refused, Unsupported
from raftstorm.clients import sql
from raftstorm.clients.mysql import MySQL
from raftstorm.clients.postgres import Postgres
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.plugins.forms import Call, FormChooser, families_of, select_forms
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.workloads.append import WORKLOAD as APPEND
from tests.clients.sql_servers import MARIADB, POSTGRES, MariaDBServer, PostgresServer
from tests.end_to_end.processes import run as run_command
from tests.paths import manual_page

needs_postgres = pytest.mark.skipif(not POSTGRES, reason="PostgreSQL is not installed")
needs_mariadb = pytest.mark.skipif(not MARIADB, reason="MariaDB is not installed")


def scripted(dialect, on_statement):
    """Returns a client whose driver passes each statement to a function, which may raise or return rows."""
    client, cursor = dialect(), SimpleNamespace(rowcount=1, fetchall=lambda: cursor.description)
    cursor.execute = lambda statement: setattr(cursor, "description", on_statement(statement))
    client.open_connection = lambda: SimpleNamespace(cursor=lambda: cursor, close=list, server_version="9.6.0")
    client.host, client.port = "db", 1
    client._current_call = Call(FormChooser(select_forms(dialect.as_system(), ["plain"])))
    return client


@pytest.mark.parametrize(
    ("code", "before_commit", "at_commit"),
    [
        ("40001", Refused, Refused),
        ("40003", Indefinite, Indefinite),
        ("08006", Definite, Indefinite),
        ("57P01", Definite, Indefinite),
        ("25006", NotLeader, Indefinite),
        ("42601", Unsupported, Indefinite),
        (1213, Refused, Refused),
        (2013, Definite, Indefinite),
        (1180, Definite, Indefinite),
        (1290, NotLeader, Indefinite),
    ],
)
def test_an_error_is_classified_by_its_code_and_its_moment(code, before_commit, at_commit):
    is_mysql = isinstance(code, int)
    for failing, expected in (("insert", before_commit), ("commit", at_commit)):

        def fail(statement, failing=failing):
            if statement.startswith(failing):
                raise pymysql.OperationalError(code, "no") if is_mysql else psycopg.errors.lookup(code)("no")

        with pytest.raises(expected) as raised:
            scripted(MySQL if is_mysql else Postgres, fail).write("r1", 1)
        assert type(raised.value) is expected


def test_a_false_condition_rolls_back():
    sent = []
    with pytest.raises(Refused, match="condition-failed"):
        scripted(Postgres, sent.append).transact([["append", "a1", 1], ["at-least", "never", 1]])
    assert (sent[-1], "commit" in sent) == ("rollback", False)


def test_a_replica_of_mysql_reports_its_position_and_serves_only_stale_reads():
    rows = {"select @@global.read_only": [[1]], "select @@global.gtid_executed": [["3e-11:1-5:9,\n4f-22:1-2"]]}
    client = scripted(MySQL, rows.get)
    client.nodes = {"a": None, "b": None}
    assert (client.status().role, client.status().applied, client.read("r1", "stale")) == ("replica", 8, None)
    with pytest.raises(NotLeader):
        client.read("r1")


def test_maintenance_does_not_overlap_itself():
    nested = []
    client = scripted(Postgres, lambda statement: nested.append(scripted(Postgres, list).checkpoint()))
    assert (client.checkpoint(), set(nested)) == (["checkpoint"], {False})


def test_the_login_may_be_in_a_file_of_another_node():
    client = Postgres()
    client.node, client.run_command = SimpleNamespace(environment={}), lambda command, node: f"in {command[1]}\n"
    client.nodes = {"primary": SimpleNamespace(environment={"POSTGRES_PASSWORD_FILE": "/secret"})}
    assert (client.variable("POSTGRES_PASSWORD"), client.variable("POSTGRES_USER")) == ("in /secret", "")


@pytest.mark.parametrize(
    ("dialect", "level", "guarantee", "deletes"),
    [
        (Postgres, "read-committed", "read-committed", False),
        (Postgres, "repeatable-read", "snapshot-isolation", True),
        (MySQL, "repeatable-read", "read-committed", False),
        (MySQL, "serializable", "strict-serializable", True),
    ],
)
def test_the_level_decides_the_guarantee_and_the_forms(dialect, level, guarantee, deletes):
    system = dialect.as_system().with_parameters([f"level={level}"])
    assert (system.isolation, "delete-insert" in select_forms(system)["changes"]) == (guarantee, deletes)


def test_the_manual_lists_every_form():
    families = [family for each in (Postgres, MySQL) for family in families_of(each.as_system()).values()]
    assert {name for each in families for name in each.table} <= {
        *re.findall(r"[\w-]+", manual_page("sql.md").read_text())
    }


def run(system, directory, **options):
    defaults = {"cluster": "local", "nodes": 1, "nemesis": "none", "time_limit": 3, "seed": 1, "call_timeout": 20}
    return raftstorm.run(system=system, results=str(directory), **defaults | options).verdict()


@pytest.mark.processes
@pytest.mark.parametrize(
    ("server", "dialect"),
    [
        pytest.param(PostgresServer, Postgres, marks=needs_postgres),
        pytest.param(MariaDBServer, MySQL, marks=needs_mariadb),
    ],
)
def test_every_form_and_fault_works_on_a_real_server(server, dialect, tmp_path):
    schedule, faults = tmp_path / "faults.toml", enumerate(dialect.maintenance)
    schedule.write_text(
        "".join(f'[[fault]]\nat = {at}\nfor = 1\nkind = "{kind}"\nnodes = ["n1"]\n' for at, kind in faults)
    )
    # At SERIALIZABLE, these servers have bugs.
    verdict = run(
        server(dialect),
        tmp_path,
        schedule=str(schedule),
        time_limit=5,
        param=["level=repeatable-read"],
        workload="append,counter,set",
    )
    assert (verdict["verdict"], [gap for gap in verdict["gaps"] if "form" in gap["kind"]]) == ("valid", [])
    assert "support" not in str(verdict["tested"])


@pytest.mark.processes
@needs_postgres
@pytest.mark.parametrize(("user", "words"), [("nobody", "does not exist"), ("guest", "permission denied")])
def test_a_wrong_login_gets_advice(user, words, tmp_path, monkeypatch):
    monkeypatch.setattr(sql, "DENIAL_S", 0)
    with pytest.raises(RaftstormError, match=f"{words}.*--param user="):
        run(PostgresServer(Postgres), tmp_path, param=[f"user={user}"])


def test_keys_of_transactions_follow_ops_per_key_only_on_real_nodes():
    def lifetime(**options):
        return APPEND.generator(WorkloadOptions(**options), 1).writes_per_key

    assert [lifetime(ops_per_key=25), *(lifetime(nodes=["n1"], ops_per_key=n) for n in (25, 300))] == [48, 4, 48]


def test_a_standby_that_rejects_a_transaction_gets_no_rollback():
    def standby(statement):
        assert statement != "rollback"  # which it would log as a warning
        if statement.startswith("begin"):
            raise psycopg.errors.FeatureNotSupported("no")
        return [[True]]

    with pytest.raises(NotLeader):
        scripted(Postgres, standby).read("r1")


@pytest.mark.docker
@pytest.mark.parametrize(
    ("line", "warns"),
    [("synchronous_mode: quorum", False), ("synchronous_mode: off", True), ("synchronous-standby-names=a", False)],
)
def test_init_reads_the_settings_of_a_mounted_file(line, warns, tmp_path):
    (tmp_path / "p.yml").write_text(f"dcs:\n  {line}\n")
    service = "{image: patroni, expose: [5432], volumes: ['./p.yml:/p.yml:ro']}"
    (tmp_path / "c.yml").write_text(f"services: {{pg1: {service}, pg2: {service}}}")
    code, out, err = run_command(tmp_path, "init", "--compose", "c.yml")
    assert (code, "asynchronous" in out) == (0, warns), err


@pytest.mark.parametrize(("level", "is_used"), [("read-committed", False), ("repeatable-read", True)])
def test_mysql_indexes_a_changing_value_only_with_gap_locks(level, is_used):
    system = MySQL.as_system().with_parameters([f"level={level}"])
    assert ("covering-index" in select_forms(system)["tables"]) is is_used


def test_a_password_for_mysql_is_utf_8_also_in_the_standalone_program():
    client = MySQL()
    client.host, client.port, client.timeout, client.password = "db", 1, 1, "pässword-ж"
    client.db = client.open_connection(defer_connect=True)
    assert (client.db.password, client.driver_code()[1]) == (client.password.encode(), client.password)
