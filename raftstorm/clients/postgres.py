"""A client for servers that speak PostgreSQL's protocol. See `raftstorm docs database-clients`.

A pooler may give each transaction another session. Behind one, the client leaves nothing in a session: it repeats its
settings in every transaction, and names no prepared statement.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from math import ceil
from typing import Any, ClassVar, Final

import psycopg

from raftstorm.client import (
    BadInput,
    Definite,
    Denied,
    Forms,
    Indefinite,
    Limit,
    NotLeader,
    Refused,
    Status,
    Unsupported,
    parameter,
)
from raftstorm.clients import sql_forms as forms
from raftstorm.clients.driver_templates import driver_source
from raftstorm.clients.sql import SQL, LockTimeout, Rejected, at_level
from raftstorm.clients.sql_cold_data import FILL_COLUMN
from raftstorm.clients.sql_forms import INSERT, REPEATABLE_READ, SELECT, Duplicate, Form, Reply, Table
from raftstorm.clients.sql_settings import POSTGRES_PORTS, postgres_limits

__all__ = ["Form", "Postgres", "Table"]

_LOGINS: Final = {26257: ("root", "defaultdb"), 5433: ("yugabyte", "yugabyte")}
"""The default user and database of CockroachDB and YugabyteDB, by their ports."""
_USER: Final = ("POSTGRES_USER", "POSTGRESQL_USERNAME", "POSTGRESQL_USER", "PATRONI_SUPERUSER_USERNAME")
_PASSWORD: Final = ("POSTGRES_PASSWORD", "POSTGRESQL_PASSWORD", "PATRONI_SUPERUSER_PASSWORD", "PGPASSWORD_SUPERUSER")
_DATABASE: Final = ("POSTGRES_DB", "POSTGRESQL_DATABASE", "POSTGRES_DATABASE")
_MERGE: Final = (
    "merge into {table} using (select 1) as one on {where} when matched then update set val = {changed} "
    f"when not matched then {INSERT.replace(' into {table}', '')}"
)
_PARTITION: Final = "create table if not exists part{0} partition of parts for values with (modulus 2, remainder {0})"


def _indexed(method: str, expression: str, operator: str = "=") -> Form:
    """Each kind of index has an expression of its own, so that the planner cannot use another."""
    index = f"create index if not exists {{table}}_{method} on {{table}} using {method} (({expression.format('sk')}))"
    return Form(
        f"{expression.format('sk')} {operator} {expression.format('{key}')} and unindexed = {{key}}", setup=index
    )


class Postgres(SQL):
    client_ports: Sequence[int] = (5432,)
    protocol_ports: Sequence[int] = POSTGRES_PORTS
    database = parameter("")
    # REINDEX CONCURRENTLY builds from one snapshot, so this is no conflict with the load: the table has a key twice.
    failure_log_patterns: Sequence[str] = (r'could not create unique index "\w+_ccnew',)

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

    cold_data_forms = (*SQL.cold_data_forms, "-brin-index", "-tid-range", "-sample-scan")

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
        # An unknown feature, syntax, function, column, object or value of a setting
        **dict.fromkeys(("0A000", "42601", "42883", "42703", "42704", "22023"), Unsupported),
        # A missing table, a wrong state, an exception of a function, and an internal error
        **dict.fromkeys(("42P01", "55000", "P0001", "XX000"), Rejected),
    }
    drop_schema = "drop schema if exists {} cascade"
    idle_timeout = "set idle_in_transaction_session_timeout = '10s'"
    lock_timeout = "set lock_timeout = '5s'"
    no_timeouts = ("set statement_timeout = 0", "set transaction_timeout = 0")
    maintenance: ClassVar[Mapping[str, Sequence[str]]] = {
        "vacuum": ["vacuum (freeze, analyze) {table}"],
        "reindex": ["reindex table concurrently {table}"],
        # A change that rewrites the table would, by design, make it look empty to older snapshots.
        "alter-table": [
            "alter table {table} add {column} int default 1",
            FILL_COLUMN,
            "alter table {table} drop {old}",
        ],
        "checkpoint": ["checkpoint"],
    }

    _local_settings: list[str] | None = None
    """What each transaction sets, if a pooler is in between."""

    def connect(self) -> None:
        super().connect()
        # A pooler must announce an id of its own for the connection, because it handles requests to cancel.
        is_direct = [*self.ask("select pg_backend_pid()")] == [(self.db.info.backend_pid,)]
        self._local_settings = None if is_direct else []

    def open_connection(self, **options: Any) -> Any:
        user = database = "postgres"
        if not self.variable(*_USER, *_PASSWORD, "POSTGRES_HOST_AUTH_METHOD"):
            user, database = _LOGINS.get(self.node.layout.client_port, (user, database))
        login: dict[str, Any] = {
            "user": self.user or self.variable(*_USER, "COCKROACH_USER") or user,
            "password": self.password or self.variable(*_PASSWORD, "COCKROACH_PASSWORD"),
            "dbname": self.database or self.variable(*_DATABASE, "COCKROACH_DATABASE") or database,
            "client_encoding": "utf8",  # with SQL_ASCII, the driver would return bytes
            "connect_timeout": ceil(self.timeout),
        }
        address, port = self.node.direct_address(self.host, self.port)
        if address != self.host:
            login["hostaddr"] = address  # a certificate is still compared with `host`
        return psycopg.connect(host=self.host, port=port, autocommit=True, prepare_threshold=2**31, **login | options)

    def driver_code(self) -> tuple[str, str]:
        return driver_source("postgres", user=self.db.info.user, database=self.db.info.dbname), self.db.info.password

    def session_statements(self) -> list[str]:
        return [
            f"set search_path = {self.schema}",
            "set enable_seqscan = off",  # the tables are too small for the planner to prefer an index
            "set jit = off",  # which the cost of a disabled scan would trigger
            "set deadlock_timeout = '20ms'",
            self.idle_timeout,
        ]

    def setup_cluster(self) -> None:
        super().setup_cluster()
        try:
            self.query("begin")
        except Definite as error:
            if "statement pooling" in str(error):
                raise BadInput(f"{self.node.name} allows no transactions ({error}): change its pool_mode.") from None
            raise
        self.query("rollback")

    def _set(self, statement: str) -> None:
        if self._local_settings is None:
            self.query(statement)
        else:
            local = re.sub(r"(?i)^\s*set\s+(session\s+|local\s+)?", "set local ", statement)
            self.query(f"{local}; select 1")  # several statements form a transaction
            self._local_settings = [*(each for each in self._local_settings if each != local), local]

    def _define(self, statement: str) -> None:
        self.query("; ".join([*(self._local_settings or ()), statement]))

    def _qualified(self, table: str) -> str:
        return table if self._local_settings is None else f"{self.schema}.{table}"

    def begin(self, *, on_replica: bool) -> None:
        """It does not say READ WRITE, which would override the setting with which failover tools fence a node."""
        statement = f"begin isolation level {(REPEATABLE_READ if on_replica else self.level).replace('-', ' ')}"
        try:
            self.execute(statement, "; ".join([statement, *(self._local_settings or ())]))
        except Unsupported:  # that is how a standby rejects SERIALIZABLE
            if self._local_settings:
                self.query("rollback")
            if self.is_replica():
                raise NotLeader("standby") from None
            raise
        if not on_replica and self._is_read_only():
            self.execute("rollback")
            raise NotLeader("read-only")

    def _is_read_only(self) -> bool:
        """Since version 14, a server announces changes of these settings. A pooler may not pass that on."""
        announced = [*map(self.db.info.parameter_status, ("default_transaction_read_only", "in_hot_standby"))]
        if self._local_settings is None and all(announced):
            return "on" in announced
        return any(value == "on" for (value,) in self.ask("show transaction_read_only"))

    def create_table(self, table: Table) -> list[str]:
        columns = f"id bigint, k text, sk text, unindexed text, val text, {table.keys}"
        return [
            f"create table if not exists {table.name} ({columns}){table.options}",
            f"create index if not exists {table.name}_sk on {table.name} ({table.indexed})",
        ]

    def send_prepared(self, statement: str, literal: str) -> Reply:
        with_parameter = statement.replace("%", "%%").replace(literal, "%(key)s::text")
        return self.execute(statement, with_parameter, {"key": literal[1:-1]}, prepare=self._local_settings is None)

    def describe(self, error: Any) -> tuple[Any, str]:
        message = str(error).partition("\n")[0].rpartition("FATAL:  ")[2]
        # libpq gives a failed connection no code.
        if not error.sqlstate and re.search(r"password|authentication|not exist|no such|pg_hba|denied", message):
            return "login", message.rpartition("fe_sendauth: ")[2]
        return error.sqlstate, message

    def describe_error_response(self, error: BaseException) -> str | None:
        if not isinstance(error, psycopg.Error) or not (error.sqlstate or "FATAL:" in str(error)):
            return None
        return ": ".join(filter(None, self.describe(error)))

    def _is_in_recovery(self) -> bool | None:
        return next((bool(value) for (value,) in self.ask("select pg_is_in_recovery()")), None)

    def is_replica(self) -> bool:
        return self._is_in_recovery() or self._is_read_only()

    def status(self) -> Status:
        is_in_recovery = self._is_in_recovery()
        role = "standby" if is_in_recovery else "read-only" if self._is_read_only() else ""
        if is_in_recovery is None or "-YB-" in (self.db.info.parameter_status("server_version") or ""):
            return Status(role=role or "ready")  # each node of YugabyteDB reports a position, but none leads
        position = "pg_last_wal_replay_lsn()" if is_in_recovery else "pg_current_wal_flush_lsn()"
        try:
            rows = self.ask(f"select {position} - '0/0'")
        except Definite:
            rows = self.query("select null").rows  # raises again if the connection is the reason
        if not rows or rows[0][0] is None:  # without a single log, every node serves
            return Status(role=role or "ready")
        return Status(role=role or "leader", applied=int(rows[0][0]))

    def settings_warnings(self) -> Iterator[Limit]:
        def setting(name: str) -> str | None:
            if name == "synchronous_mode":  # Patroni passes it on to the server only after a standby has joined
                return next(iter(re.findall(r"(?i)synchronous_mode\W+(\w+)", self.node.configuration)), None)
            return next((str(value) for (value,) in self.ask(f"show {name}")), None)

        directory = setting("data_directory") or self.node.environment.get("PGDATA", "/var/lib/postgresql/data")
        yield from self._tmpfs_limits(directory, SQL.workloads, "does not exist")
        yield from postgres_limits(setting, bool(self.ask("select 1 from pg_stat_replication")))
