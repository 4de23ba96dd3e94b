"""A client for servers that speak PostgreSQL's protocol. See `raftstorm docs sql`."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from math import ceil
from typing import Any, ClassVar, Final

import psycopg

from raftstorm.client import Definite, Forms, Indefinite, NotLeader, Refused, Status, Unsupported, parameter
from raftstorm.clients import sql_forms as forms
from raftstorm.clients.sql import SQL, Denied, LockTimeout, at_level
from raftstorm.clients.sql_forms import INSERT, REPEATABLE_READ, SELECT, Duplicate, Form, Reply, Table
from raftstorm.clients.sql_settings import postgres_limits

__all__ = ["Form", "Postgres", "Table"]

_LOGINS: Final = {26257: ("root", "defaultdb"), 5433: ("yugabyte", "yugabyte")}
"""The default user and database of CockroachDB and YugabyteDB, by their ports."""
_MERGE: Final = (
    "merge into {table} using (select 1) as one on {where} when matched then update set val = {changed} "
    f"when not matched then {INSERT.replace(' into {table}', '')}"
)
_PARTITION: Final = "create table if not exists part{0} partition of parts for values with (modulus 2, remainder {0})"
_CONNECT: Final = """from psycopg import Connection, Error  # pip install 'psycopg[binary]'

def is_conflict(error):
    return error.sqlstate in ("40001", "40P01", "23505", "25P02")

def connect(host, port):
    login = dict(user={!r}, dbname={!r}, password=os.getenv("PASSWORD"))
    return Connection.connect(host=host, port=port, autocommit=True, **login)"""


def _indexed(method: str, expression: str, operator: str = "=") -> Form:
    """Each kind of index has an expression of its own, so that the planner cannot use another."""
    index = f"create index if not exists {{table}}_{method} on {{table}} using {method} (({expression.format('sk')}))"
    return Form(
        f"{expression.format('sk')} {operator} {expression.format('{key}')} and unindexed = {{key}}", setup=index
    )


class Postgres(SQL):
    client_ports: Sequence[int] = (5432,)
    database = parameter("")

    tables = SQL.tables | {
        "large-values": forms.TABLES["large-values"]._replace(
            then=["alter table padded alter val set storage external"]
        ),
        "unique-key": Table("numbered", keys=forms.UNIQUE_KEY),
        "partitions": Table("parts", options=" partition by hash (k)", then=[*map(_PARTITION.format, range(2))]),
    }
    conditions = SQL.conditions | {
        "hash-index": _indexed("hash", "upper({})"),
        "gin-index": _indexed("gin", "array[{}]", "@>"),
        "gist-index": _indexed("gist", "point(hashtext({}), 0)", "~="),
        "spgist-index": _indexed("spgist", "reverse({})"),
        "brin-index": _indexed("brin", "lower({})"),
        "tid-range": Form("ctid > '(0,0)' and unindexed = {key}"),
    }
    reads = SQL.reads | {
        "for-share": Form(f"{SELECT} for share"),
        "tid-scan": Form(  # a ctid is unique only within a partition
            "select val from {table} where ctid = any(array(select ctid from {table} where {where})) "
            "and unindexed = {key}"
        ),
        "sample-scan": Form("select val from {table} tablesample system (100) where unindexed = {key}"),
    }
    changes = Forms(
        {
            "upsert": Form(f"{INSERT} on conflict (k) do update set val = {{changed}}"),
            **forms.CHANGES,
            "insert-ignore": Form(partial(forms.insert_or_update, f"{INSERT} on conflict do nothing")),
            "merge": Form(_MERGE),
            "changed-key": Form(forms.change_key),
            # At READ COMMITTED, a statement that has waited for the deleted row does not see the new one.
            "delete-insert": Form(forms.delete_and_insert, REPEATABLE_READ),
        },
        when=at_level,
    )

    guarantees: ClassVar[Mapping[str, str]] = {
        "read-committed": "read-committed",
        "repeatable-read": "snapshot-isolation",
        "serializable": "serializable",
    }
    driver_error = psycopg.Error
    errors: ClassVar[Mapping[Any, type[Exception]]] = {
        **dict.fromkeys(("40001", "40P01"), Refused),  # serialization failure, deadlock
        "55P03": LockTimeout,
        "23505": Duplicate,
        "40003": Indefinite,  # statement completion unknown
        "25006": NotLeader,  # read-only transaction
        **dict.fromkeys(("login", "42501"), Denied),
        # An unknown feature, syntax, function, column, object, table or value of a setting
        **dict.fromkeys(("0A000", "42601", "42883", "42703", "42704", "42P01", "22023"), Unsupported),
    }
    drop_schema = "drop schema if exists {} cascade"
    idle_timeout = "set idle_in_transaction_session_timeout = '10s'"
    lock_timeout = "set lock_timeout = '5s'"
    maintenance: ClassVar[Mapping[str, Sequence[str]]] = {
        "vacuum": ["vacuum (freeze, analyze) {table}"],
        "reindex": ["reindex table concurrently {table}"],
        # A change that rewrites the table would, by design, make it look empty to older snapshots.
        "alter-table": ["alter table {table} add {column} int default 1", "alter table {table} drop {column}"],
        "checkpoint": ["checkpoint"],
    }

    def open_connection(self, **options: Any) -> Any:
        user, database = _LOGINS.get(self.node.layout.client_port, ("postgres", "postgres"))
        login: dict[str, Any] = {
            "user": self.user or self.variable("POSTGRES_USER", "PATRONI_SUPERUSER_USERNAME", "COCKROACH_USER") or user,
            "password": self.password
            or self.variable("POSTGRES_PASSWORD", "PATRONI_SUPERUSER_PASSWORD", "COCKROACH_PASSWORD"),
            "dbname": self.database or self.variable("POSTGRES_DB", "COCKROACH_DATABASE") or database,
            "connect_timeout": ceil(self.timeout),
        }
        return psycopg.connect(
            host=self.host, port=self.port, autocommit=True, prepare_threshold=2**31, **login | options
        )

    def driver_code(self) -> tuple[str, str]:
        return _CONNECT.format(self.db.info.user, self.db.info.dbname), self.db.info.password

    def session_statements(self) -> list[str]:
        return [
            f"set search_path = {self.schema}",
            "set enable_seqscan = off",  # the tables are too small for the planner to prefer an index
            "set jit = off",  # which the cost of a disabled scan would trigger
            "set deadlock_timeout = '20ms'",
            self.idle_timeout,
        ]

    def begin(self, *, on_replica: bool) -> None:
        level = self.level.replace("-", " ")
        try:
            self.execute("begin isolation level " + ("repeatable read" if on_replica else f"{level}, read write"))
        except Unsupported:  # that is how a standby rejects it
            if self.is_replica():
                raise NotLeader("standby") from None
            raise

    def create_table(self, table: Table) -> list[str]:
        columns = f"id bigint, k text, sk text, unindexed text, val text, {table.keys}"
        return [
            f"create table if not exists {table.name} ({columns}){table.options}",
            f"create index if not exists {table.name}_sk on {table.name} ({table.indexed})",
        ]

    def send_prepared(self, statement: str, literal: str) -> Reply:
        with_parameter = statement.replace("%", "%%").replace(literal, "%(key)s::text")
        return self.execute(statement, with_parameter, {"key": literal[1:-1]}, prepare=True)

    def describe(self, error: Any) -> tuple[Any, str]:
        message = str(error).partition("\n")[0].rpartition("FATAL:  ")[2]
        # libpq gives a failed connection no code.
        if not error.sqlstate and re.search(r"password|does not exist|pg_hba|permission denied", message):
            return "login", message.rpartition("fe_sendauth: ")[2]
        return error.sqlstate, message

    def is_replica(self) -> bool:
        return any(value for (value,) in self.ask("select pg_is_in_recovery()"))

    def status(self) -> Status:
        is_replica = self.is_replica()
        position = "pg_last_wal_replay_lsn()" if is_replica else "pg_current_wal_flush_lsn()"
        try:
            rows = self.ask(f"select {position} - '0/0'")
        except Definite:
            rows = self.query("select null").rows  # raises again if the connection is the reason
        if not rows or rows[0][0] is None:  # without a single log, every node serves
            return Status(role="standby" if is_replica else "ready")
        return Status(role="standby" if is_replica else "leader", applied=int(rows[0][0]))

    def settings_warnings(self) -> Iterator[str]:
        def setting(name: str) -> str | None:
            return next((str(value) for (value,) in self.ask(f"show {name}")), None)

        return postgres_limits(setting, bool(self.ask("select 1 from pg_stat_replication")))
