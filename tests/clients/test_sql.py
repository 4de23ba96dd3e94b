"""The SQL clients against a scripted driver, and briefly against real servers."""

import re
from contextlib import nullcontext
from types import SimpleNamespace

import psycopg
import pymysql
import pytest

import raftstorm
from raftstorm.client import Definite, Indefinite, NotLeader, Refused, Unsupported
from raftstorm.clients.mysql import MySQL
from raftstorm.clients.postgres import Postgres
from raftstorm.clients.sql import Rejected
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.plugins.forms import Call, FormChooser, families_of, select_forms
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.harness.systems.custom import system as client_system
from raftstorm.workloads.append import WORKLOAD as APPEND
from tests.clients.sql_servers import MARIADB, POSTGRES, MariaDBServer, PostgresServer
from tests.end_to_end.processes import run as run_command
from tests.main_phase import extend_main_phase
from tests.paths import manual_page

needs_postgres = pytest.mark.skipif(not POSTGRES, reason="PostgreSQL is not installed")
needs_mariadb = pytest.mark.skipif(not MARIADB, reason="MariaDB is not installed")


def scripted(dialect, on_statement, *, pid=7, **environment):
    """Returns a client whose driver passes each statement to a function, which may raise or return rows.

    The connection is announced with the id 7, and `pid` is the id of the session that it reaches."""

    def execute(statement, *arguments, **options):
        cursor.description = [(pid,)] if "pg_backend_pid" in statement else on_statement(statement)
        cursor.options = options

    client, info = dialect(), SimpleNamespace(backend_pid=7, parameter_status={}.get)
    cursor = SimpleNamespace(rowcount=1, fetchall=lambda: cursor.description, execute=execute)
    client.open_connection = lambda: SimpleNamespace(cursor=lambda: cursor, close=list, server_version="9.6", info=info)
    client.host, client.port, client.node = "db", 1, SimpleNamespace(name="db", environment=environment, mounts={})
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
        ("42P01", Rejected, Indefinite),  # a missing table does not make a form unsupported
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


def test_behind_a_pooler_every_setting_ends_with_its_transaction():
    sent = []
    client = scripted(Postgres, sent.append, pid=8)
    client.sending = lambda: True
    client.write("r1", 1)
    client.vacuum()
    settings = re.findall(r"(?:^|; )set (\w+)", "; ".join(sent))
    assert set(settings) == {"local"}
    assert "set local search_path = raftstorm" in next(each for each in sent if each.startswith("begin"))
    assert sent[-1].startswith("vacuum (freeze, analyze) raftstorm.")
    client.send("select 'r1'", "'r1'")
    assert client._cursor.options == {"prepare": False}


def test_a_fenced_node_is_no_leader_and_its_fence_is_not_overridden():
    sent = []
    rows = {"show transaction_read_only": [["on"]], "select pg_is_in_recovery()": [[False]]}
    client = scripted(Postgres, lambda statement: sent.append(statement) or rows.get(statement))
    with pytest.raises(NotLeader):
        client.write("r1", 1)
    assert (sent[-1], "read write" in " ".join(sent), client.status().role) == ("rollback", False, "read-only")


@pytest.mark.parametrize("code", ["42883", "XX000", "42501"])
def test_a_server_that_does_not_tell_its_role_is_no_leader(code):
    def respond(statement):
        if "pg_is_in_recovery" in statement:
            raise psycopg.errors.lookup(code)("no")
        return [[5]]

    assert scripted(Postgres, respond).status().role == "ready"


@pytest.mark.parametrize(("tables", "is_ours"), [([], True), (["part1"], False), (["items", "raftstorm_marker"], True)])
def test_a_table_that_we_did_not_create_is_never_adopted(tables, is_ours):
    def respond(statement):
        assert is_ours or "create table" not in statement
        return [[name] for name in tables] if "information_schema.tables" in statement else None

    with nullcontext() if is_ours else pytest.raises(RaftstormError, match="table part1 that raftstorm did not"):
        scripted(type("Own", (Postgres,), {}), respond).setup_cluster()


def test_a_replica_has_joined_once_it_has_the_tables_and_its_group_is_online():
    rows = {"group_replication_group_name": [["a"]], "replication_group_members": [[1]], "read_only": [[1]]}
    dialect = type("Own", (MySQL,), {"_first_primary": "first"})
    client = scripted(dialect, lambda statement: next((rows[each] for each in rows if each in statement), None))
    client.node.layout = SimpleNamespace(supporting_ports=None)
    assert "online" in client.why_not_joined()
    del rows["replication_group_members"]
    assert "lacks the tables" in client.why_not_joined()
    rows["information_schema.tables"] = [["raftstorm_marker"]]
    assert client.why_not_joined() is None


@pytest.mark.parametrize(
    ("members", "stays"),
    [({"startup_timeout_s": 5}, True), ({"changes": MySQL.changes}, False), ({"set_add": print}, False)],
)
def test_an_added_column_stays_only_if_every_insert_is_known_to_name_its_columns(members, stays):
    done = scripted(type("Own", (MySQL,), {"__module__": "own", **members}), lambda statement: None).alter_table()
    added, dropped = ([each.split()[4] for each in done if f" {verb} " in each] for verb in ("add", "drop"))
    assert added
    assert dropped == ([] if stays else added)


def test_an_optimization_that_returns_an_error_as_a_row_has_not_run():
    failed = [("raftstorm.items", "optimize", "error", "Lock wait timeout exceeded")]
    with pytest.raises(Rejected, match="optimize table members failed: Lock wait timeout exceeded"):
        scripted(MySQL, lambda statement: failed if "optimize" in statement else None).vacuum()


@pytest.mark.parametrize("method", ["load_cold_data", "count_cold_data", "vacuum"])
@pytest.mark.parametrize(("dialect", "name"), [(Postgres, "statement_timeout"), (MySQL, "max_statement_time")])
def test_long_statements_of_our_own_lift_the_timeout_of_the_role(dialect, name, method):
    sent = []
    client = scripted(type("Own", (dialect,), {}), sent.append)
    client.write("r1", 1)
    assert name not in str(sent)
    getattr(client, method)()
    assert f"set {name} = 0" in sent


@pytest.mark.parametrize(
    ("mounts", "limits"), [({"/pg": False}, 2), ({"/pg": False, "/pg/data": True}, 0), ({"/pg/d": False}, 0)]
)
def test_data_on_a_tmpfs_is_a_limit(mounts, limits):
    client = scripted(Postgres, {"show data_directory": [["/pg/data"]]}.get)
    client.node.mounts = mounts
    assert sum("/pg/data is on a tmpfs" in str(each) for each in client.settings_warnings()) == limits


@pytest.mark.parametrize(
    ("variables", "login"),
    [
        ({"MYSQL_ROOT_PASSWORD": "r"}, ("root", b"r", "raftstorm")),
        ({"MYSQL_ALLOW_EMPTY_PASSWORD": "yes"}, ("root", b"", "raftstorm")),
        ({"MYSQL_RANDOM_ROOT_PASSWORD": "yes"}, ("shop", b"s", "Shop-db")),
    ],
)
def test_without_the_password_of_root_the_application_s_user_and_schema_are_used(variables, login):
    client = scripted(MySQL, list, MYSQL_USER="shop", MYSQL_PASSWORD="s", MYSQL_DATABASE="Shop-db", **variables)
    client.timeout = 1
    db = MySQL.open_connection(client, defer_connect=True)
    assert (db.user, db.password, client.schema) == login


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
    client.nodes["primary"].conceal = lambda name, value: value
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
        *re.findall(r"[\w-]+", manual_page("database-clients.md").read_text())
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
def test_every_form_and_fault_works_on_a_real_server(server, dialect, tmp_path, monkeypatch):
    extend_main_phase(monkeypatch.setattr)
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
    monkeypatch.setattr(client_system, "DENIAL_S", 0)
    with pytest.raises(RaftstormError, match=f"{words}.*--param user="):
        run(PostgresServer(Postgres), tmp_path, param=[f"user={user}"])


def test_keys_of_transactions_follow_ops_per_key():
    def lifetime(**options):
        return APPEND.generator(WorkloadOptions(**options), 1).writes_per_key

    assert [lifetime(ops_per_key=25), lifetime(ops_per_key=300)] == [4, 48]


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
    client.node = SimpleNamespace(environment={})
    client.db = client.open_connection(defer_connect=True)
    assert (client.db.password, client.driver_code()[1]) == (client.password.encode(), client.password)
