"""A client for servers that speak MySQL's protocol. See `raftstorm docs database-clients`."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, ClassVar

import pymysql
from pymysql.constants import CLIENT

from raftstorm.client import BadInput, Denied, Forms, Limit, NotLeader, Refused, Status, Unsupported
from raftstorm.clients import sql_forms as forms
from raftstorm.clients.driver_templates import driver_source
from raftstorm.clients.sql import SCHEMA, SQL, LockTimeout, Rejected, at_level
from raftstorm.clients.sql_cold_data import FILL_COLUMN
from raftstorm.clients.sql_forms import (
    INSERT,
    REPEATABLE_READ,
    SELECT,
    SERIALIZABLE,
    Duplicate,
    Form,
    Reply,
    Row,
    Table,
)
from raftstorm.clients.sql_settings import MYSQL_PORTS, OFF, WEAKER_LEVEL, mysql_limits

__all__ = ["Form", "MySQL", "Table"]


def _replace(row: Row) -> None:
    row.run(INSERT.replace("insert", "replace"), old=row.lock())


def _numbered(table: Table) -> Table | None:
    """Returns a like table whose primary key is a number, unless its definition may depend on its key or its name."""
    return None if table.options or table.then else table._replace(name=f"{table.name}_by_id", keys=forms.UNIQUE_KEY)


class MySQL(SQL):
    client_ports: Sequence[int] = (3306,)
    protocol_ports: Sequence[int] = MYSQL_PORTS

    tables = Forms(
        forms.TABLES | {"partitions": Table("parts", options=" partition by key (k) partitions 2")},
        per_key=True,
        # Without gap locks, a locking read misses a row whose index entry moves while it waits.
        when=lambda client, table: "val" not in table.indexed or client.level != forms.READ_COMMITTED,
    )
    # InnoDB stores a row in its primary index, so this choice changes how any table is searched and locked.
    primary_keys = Forms({"natural-key": False, "unique-key": True}, per_key=True)
    reads = SQL.reads | {"for-share": Form(f"{SELECT} lock in share mode")}
    changes = Forms(
        {
            "upsert": Form(f"{INSERT} on duplicate key update val = {{changed}}"),
            **forms.CHANGES,
            "insert-ignore": Form(partial(forms.insert_or_update, INSERT.replace("insert", "insert ignore"))),
            # These may give a row another primary key. A snapshot then rightly shows the old row beside the new one.
            "changed-key": Form(forms.change_key, SERIALIZABLE),
            "delete-insert": Form(forms.delete_and_insert, SERIALIZABLE),
            "replace-into": Form(_replace, SERIALIZABLE),
        },
        when=at_level,
    )

    guarantees: ClassVar[Mapping[str, str]] = {
        "read-committed": "read-committed",
        "repeatable-read": "read-committed",  # it reads from a snapshot, but updates the newest version
        "serializable": "strict-serializable",  # every read locks, and so sees the latest commit
    }
    driver_error = pymysql.Error
    errors: ClassVar[Mapping[Any, type[Exception]]] = {
        # A deadlock, a row or a table that has changed since the snapshot, and conflicts in Group Replication and TiDB
        **dict.fromkeys((1213, 1020, 1412, 3101, 9007), Refused),
        1205: LockTimeout,
        1062: Duplicate,
        **dict.fromkeys((1290, 1792, 1836), NotLeader),  # read-only
        **dict.fromkeys((1044, 1045, 1130, 1142, 1227, 1698, 1820, 1862, 3118, 3159), Denied),  # the last: TLS
        # An unknown syntax, variable, value or feature, and TiDB's unsupported level and change of schema
        **dict.fromkeys((1064, 1193, 1231, 1235, 1295, 8048, 8200), Unsupported),
        **dict.fromkeys((1105, 1146), Rejected),  # an error without a code of its own, and a missing table
    }
    drop_schema = "drop schema if exists {}"
    idle_timeout = "set idle_transaction_timeout = 10"
    lock_timeout = "set lock_wait_timeout = 1, innodb_lock_wait_timeout = 1"
    no_timeouts = ("set max_execution_time = 0", "set max_statement_time = 0")
    maintenance: ClassVar[Mapping[str, Sequence[str]]] = {
        "vacuum": ["optimize table {table}"],
        "reindex": ["create index {column} on {table} (k)", "drop index {column} on {table}"],
        "alter-table": [
            "alter table {table} add {column} int default 1{position}",
            FILL_COLUMN,
            "alter table {table} drop {old}",
        ],
        "checkpoint": ["flush local engine logs", "flush local tables {table}"],
    }

    def open_connection(self, **options: Any) -> Any:
        def variable(*names: str) -> str:
            return self.variable(*(f"{image}_{name}" for name in names for image in ("MYSQL", "MARIADB")))

        root = variable("ROOT_USER") or "root"
        knows_root = variable("ROOT_PASSWORD", "ALLOW_EMPTY_PASSWORD", "ALLOW_EMPTY_ROOT_PASSWORD") or self.password
        user = self.user or (root if knows_root and not variable("RANDOM_ROOT_PASSWORD") else variable("USER") or root)
        if user == variable("USER") != root and self.schema == SCHEMA:  # the images grant this user only that schema
            self.schema = next(iter(re.findall(r"^[\w-]+$", variable("DATABASE"))), SCHEMA)
        defaults: dict[str, Any] = {
            # The driver would encode text as Latin-1.
            "password": (self.password or variable("ROOT_PASSWORD" if user == root else "PASSWORD")).encode(),
            "client_flag": CLIENT.FOUND_ROWS,  # an update then counts a row even if its value stays the same
            "ssl_disabled": "ssl" not in options,
            "connect_timeout": self.timeout,
            "read_timeout": max(self.timeout, 60),
        }
        # A subclass's options may name a certificate for `host`.
        host, port = (self.host, self.port) if options else self.node.direct_address(self.host, self.port)
        return pymysql.connect(host=host, port=port, user=user, autocommit=True, **defaults | options)

    def driver_code(self) -> tuple[str, str]:
        return driver_source("mysql", user=os.fsdecode(self.db.user)), self.db.password.decode()

    def session_statements(self) -> list[str]:
        return [
            f"use `{self.schema}`",
            "set names latin1",  # as in the tables, or a parameter could not use an index
            "set wsrep_sync_wait = 1",  # without these two, a node may read before it has applied another's commit
            "set group_replication_consistency = 'BEFORE'",
            self.idle_timeout,
        ]

    def begin(self, *, on_replica: bool) -> None:
        if not on_replica and self.is_replica():  # which would serve reads, and even the writes of root
            raise NotLeader("replica")
        level = REPEATABLE_READ if on_replica else self.level
        self.execute(f"set transaction isolation level {level.replace('-', ' ')}")
        self.execute("start transaction with consistent snapshot" if level == REPEATABLE_READ else "begin")

    def all_tables(self) -> list[Table]:
        return [*(tables := super().all_tables()), *filter(None, map(_numbered, tables))]

    def table_of(self, key: str) -> Table:
        numbered = _numbered(table := super().table_of(key))
        return numbered if numbered and self.primary_keys(key) else table

    def create_table(self, table: Table) -> list[str]:
        text = "varchar(3000)" if "val" in table.indexed else "text"
        columns = f"id bigint, k varchar(64) not null, sk varchar(64), unindexed varchar(64), val {text}"
        keys = f"{table.keys}, key ({table.indexed})"
        return [f"create table if not exists {table.name} ({columns}, {keys}) charset latin1{table.options}"]

    def send_prepared(self, statement: str, literal: str) -> Reply:
        """The driver has only the text protocol."""
        self.execute("prepare s from '{}'".format(statement.replace(literal, "?").replace("'", "''")))
        self.execute(f"set @k = {literal}")
        return self.execute(f"execute s using {', '.join(['@k'] * statement.count(literal))}")

    def describe(self, error: Any) -> tuple[Any, str]:
        return (
            (error.args[0], str(error.args[1]) or "the connection is closed")
            if len(error.args) > 1
            else (0, str(error))
        )

    def describe_error_response(self, error: BaseException) -> str | None:
        """The codes from 2000 to 2999 are the driver's own, and 1047 is that of a Galera node that is joining."""
        code, message = self.describe(error) if isinstance(error, pymysql.Error) else (0, "")
        return None if code in (0, 1047) or code in range(2000, 3000) else f"{code}: {message}"

    def setting(self, name: str) -> str | None:
        return next((str(value).lower() for (value,) in self.ask(f"select @@global.{name}")), None)

    def is_replica(self) -> bool:
        return self.setting("read_only") not in (None, *OFF) or (len(self.nodes) > 1 and bool(self._has_source()))

    def _has_source(self) -> bool | None:
        """Returns whether the server replicates another, or None if it does not tell this user."""
        for statement in ("show replica status", "show slave status"):
            with suppress(Unsupported, Denied, Rejected):
                return bool(self.query(statement).rows)
        return None

    def why_not_joined(self) -> str | None:
        members = "performance_schema.replication_group_members where member_state != 'ONLINE'"
        if self.setting("group_replication_group_name") and self.ask(f"select 1 from {members}"):
            return "not every member of its group is online"
        if (reason := super().why_not_joined()) or self.node.name == self._first_primary:
            return reason
        is_leader = (status := self.status()) is not None and status.role == "leader"
        if is_leader and self.node.layout.supporting_ports is None and self._has_source() is None:
            raise BadInput(
                f"{self.node.name} accepts writes as {self._first_primary} does, and does not tell this user whether "
                "it is a replica: set read_only on the replicas, or pass a --param user who may see their status."
            )
        return None

    def status(self) -> Status | None:
        galera = {row[0]: row[1] for row in self.ask("show global status like 'wsrep_l%'")}
        if "wsrep_local_state" in galera:
            is_synced = galera["wsrep_local_state"] == "4"
            return Status(role="ready", applied=int(galera["wsrep_last_committed"])) if is_synced else None
        if "TiDB" in self.db.server_version or self.setting("group_replication_single_primary_mode") == "0":
            return Status(role="ready")
        if "MariaDB" in self.db.server_version:  # as in "0-1-57"
            applied = sum(map(int, re.findall(r"-(\d+)(?:,|$)", self.setting("gtid_current_pos") or "")))
        else:  # as in "UUID:1-57:60"
            ranges = re.findall(r":(\d+)(?:-(\d+))?", self.setting("gtid_executed") or "")
            applied = sum(int(last or first) - int(first) + 1 for first, last in ranges)
        return Status(role="replica" if self.is_replica() else "leader", applied=applied)

    def settings_warnings(self) -> Iterator[Limit]:
        is_replicated = self.ask("show replicas") or self.ask("show slave hosts") or self.is_replica()
        limits = mysql_limits(self.setting, bool(is_replicated))
        error = "Unknown database" if self.schema == SCHEMA else "doesn't exist"
        for (directory,) in self.ask("select @@global.datadir"):
            yield from self._tmpfs_limits(directory, SQL.workloads, error)
        yield from (limit for limit in limits if limit.withdrawal != WEAKER_LEVEL or self.level == SERIALIZABLE)
