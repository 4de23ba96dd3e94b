"""The cold data of the ready-made clients, on real servers from which the tests remove some of it."""

import shutil

import pytest

import raftstorm
from raftstorm.client import Definite, Refused
from raftstorm.clients import redis_cold_data, sql_cold_data
from raftstorm.clients.mysql import MySQL
from raftstorm.clients.postgres import Postgres
from raftstorm.clients.redis import Redis
from tests.clients.sql_servers import MariaDBServer, PostgresServer
from tests.clients.test_redis import Servers
from tests.clients.test_sql import needs_mariadb, needs_postgres
from tests.main_phase import extend_main_phase

pytestmark = pytest.mark.processes


def losses(system, faults, directory, **options):
    schedule = directory / "faults.toml"
    entry = '[[fault]]\nat = {}\nfor = 0.3\nkind = "{}"\nnodes = ["n1"]\n'
    schedule.write_text("".join(entry.format(turn / 2, kind) for turn, kind in enumerate(faults)))
    options |= {"cluster": "local", "nodes": 1, "workload": "counter", "time_limit": len(faults) / 2 + 1, "seed": 1}
    folder = raftstorm.run(
        system=system,
        results=str(directory),
        schedule=str(schedule),
        load_shape="cold-data",
        call_timeout=20,
        **options,
    )
    assert {anomaly["kind"] for anomaly in folder.verdict()["anomalies"]} == {"lost-cold-data"}
    return {each["part"]: each["expected"] - each["intact"] for each in folder.run()["cold_data"]["counts"]}


@pytest.mark.parametrize(
    ("server", "dialect", "indexes"),
    [
        pytest.param(PostgresServer, Postgres, ["secondary-index", "hash-index"], marks=needs_postgres),
        pytest.param(MariaDBServer, MySQL, ["secondary-index"], marks=needs_mariadb),
    ],
)
def test_maintenance_leaves_cold_rows_intact_and_damage_is_counted(server, dialect, indexes, tmp_path, monkeypatch):
    extend_main_phase(monkeypatch.setattr)
    monkeypatch.setattr(sql_cold_data, "ROWS", sql_cold_data.BATCH)

    class Damaged(dialect):
        def before_final_reads(self):
            columns = sql_cold_data.added_columns(self, "items")
            assert 1 <= len(columns) <= sql_cold_data.MAX_ADDED_COLUMNS
            with self.transaction():
                assert self.query("select count(*) from items").rows[0][0] < sql_cold_data.BATCH
                self.query("delete from items where k = 'e100000~'")
                self.query("update items set sk = 'elsewhere' where k = 'o100010~'")
                self.query(f"update items set {columns[0]} = 7 where k = 'i100004~'")

    found = losses(server(Damaged), ["alter-table", "reindex", "alter-table"], tmp_path, forms=indexes)
    through = {f"items as read with the form {name}": 1 for name in indexes}
    assert found == {"the table items": 3, "items as read with the form by-key": 0, **through}


@needs_postgres
def test_filling_a_column_hides_no_conflict_of_serializable_transactions(tmp_path):
    """PostgreSQL does not carry a reader's predicate lock across an update at a weaker level."""
    outcomes = []

    class Skewed(Postgres):
        startup_timeout_s = 15

        def setup_cluster(self):
            super().setup_cluster()
            writer, maintainer = Postgres(), Postgres()
            for each in (writer, maintainer):
                each.open_connection = self.open_connection
                vars(each).update({name: getattr(self, name) for name in ("node", "host", "port", "_current_call")})
                each.connect()
                each.maintenance = {"alter-table": [sql_cold_data.FILL_COLUMN.format(table="items", column="extra")]}
            self.transact([["append", "x1", 1], ["append", "y2", 1]])
            self.query("alter table items add extra int")
            try:
                with self.transaction():
                    self._step("r", "x1", None)
                    outcomes.append(bool(maintainer.alter_table()))
                    writer.transact([["r", "y2", None], ["append", "x1", 2]])
                    self._step("append", "y2", 2)
            except (Definite, Refused) as error:
                outcomes.append(repr(error))
            for each in (writer, maintainer):
                each.close()

    options = {"cluster": "local", "nodes": 1, "workload": "counter", "time_limit": 1, "nemesis": "none"}
    raftstorm.run(
        system=PostgresServer(Skewed), results=str(tmp_path), forms="plain", not_promised="durability", **options
    )
    has_filled, error = outcomes
    assert (has_filled, "could not serialize access due to read/write" in error) == (True, True)


@pytest.mark.skipif(not shutil.which("redis-server"), reason="needs redis-server")
def test_each_type_of_redis_is_counted(tmp_path, monkeypatch):
    extend_main_phase(monkeypatch.setattr)
    monkeypatch.setattr(redis_cold_data, "GROUPS", 1)

    class Damaged(Redis):
        def before_final_reads(self):
            group = "raftstorm:{cold0}"
            assert self.command("EXISTS", *redis_cold_data.expendable_keys(group)) == 0
            self.command("DEL", f"{group}:1", f"{group}:2")
            self.command("HSET", f"{group}:hash", "e5", "6")
            self.command("SADD", f"{group}:set", "stranger")

    system = Servers(Damaged)
    system.flags = ["--rename-command", "ZADD", ""]
    found = losses(system, ["snapshot"], tmp_path, forms="plain")
    assert found == {"the cold strings": 2, "the cold hashes": 1, "the cold sets": 1, "the cold lists": 0}


@needs_postgres
def test_a_second_row_that_no_index_finds_is_counted(tmp_path, monkeypatch):
    extend_main_phase(monkeypatch.setattr)
    monkeypatch.setattr(sql_cold_data, "ROWS", sql_cold_data.BATCH)

    class Duplicated(Postgres):
        def before_final_reads(self):
            with self.transaction():
                self.query("insert into items values (1, 'hidden', 'hidden', 'e100000~', '1') on conflict do nothing")

    found = losses(PostgresServer(Duplicated), ["checkpoint"], tmp_path, forms="plain")
    assert found["items as read with the form by-key"] == 2
