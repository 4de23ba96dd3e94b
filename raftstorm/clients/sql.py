"""What the clients for PostgreSQL and MySQL share. Every operation is one explicit transaction.

That decides what an error means. Before COMMIT is sent, nothing can have taken effect, even if the connection breaks.
From then on, only the server's report of a conflict is definite.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from itertools import chain
from random import choice, randint
from secrets import token_hex
from threading import Lock
from typing import Any, ClassVar, Final
from zlib import crc32

from raftstorm.client import (
    BadInput,
    Definite,
    Denied,
    Forms,
    Indefinite,
    NotLeader,
    Refused,
    Standalone,
    Unsupported,
    fault,
    parameter,
)
from raftstorm.clients import sql_cold_data, sql_forms
from raftstorm.clients.driver_templates import driver_source
from raftstorm.clients.ready_made import ReadyMade
from raftstorm.clients.sql_forms import LEVELS, SERIALIZABLE, Form, Reply, Row, Table, literal_of
from raftstorm.clients.sql_settings import WORKLOADS

LINEARIZABLE: Final = "linearizable"
COMMIT: Final = "commit"
MAX_PAUSE_S: Final = 0.03
SCHEMA: Final = "raftstorm"
MARKER: Final = "raftstorm_marker"
"""This table is created first. It shows that the others are ours, and that a replica has joined."""
_WRITERS: Final = ("changes", "transact", "write", "cas", "counter_add", "set_add", "claim")
"""A subclass that defines one of these may insert without naming the columns, so no added column may stay."""
_maintenance: Final[dict[tuple[str, int, str], Lock]] = {}


class LockTimeout(Definite):
    """Unlike a conflict, this may be the sign of a server that is stuck."""


class Rejected(Definite):
    """The server has not executed a statement, for another reason than a lack of support. The connection is intact."""


def at_level(client: SQL, form: Form) -> bool:
    return LEVELS.index(client.level) >= LEVELS.index(form.level)


class _Guarantee:
    """The attribute `isolation`, which follows from the parameter `level` unless a subclass sets it."""

    def __get__(self, client: object, owner: type[SQL]) -> str:
        return owner.guarantees[owner().level]


class SQL(ReadyMade):
    workloads: Sequence[str] = WORKLOADS
    read_modes: Sequence[str] = (LINEARIZABLE, "stale")
    isolation: Any = _Guarantee()
    startup_timeout_s = 120
    login_advice = (
        "pass --param user=NAME --param password=TEXT for a user who may create a schema and its tables, or "
        "--param schema=NAME to use one that exists. For TLS, override open_connection"
    )

    level = parameter(SERIALIZABLE, choices=LEVELS)
    user = parameter("")
    password = parameter("")
    schema = parameter(SCHEMA)

    tables = Forms(sql_forms.TABLES, per_key=True)
    conditions = Forms(sql_forms.CONDITIONS, when=at_level)
    reads = Forms(sql_forms.READS, when=at_level)
    changes = Forms(sql_forms.CHANGES, when=at_level)
    member_conditions = Forms(sql_forms.MEMBER_CONDITIONS, when=at_level)
    sending = Forms({"literal": False, "prepared": True})
    pacing = Forms({"no-pauses": 0.0, "pauses": MAX_PAUSE_S})
    cold_data_forms: Sequence[str] = ("secondary-index", "-full-scan", "-key-range")

    # What a dialect defines

    guarantees: ClassVar[Mapping[str, str]]
    errors: ClassVar[Mapping[Any, type[Exception]]]
    """What each code of an error means."""
    driver_error: ClassVar[type[Exception]]
    idle_timeout: ClassVar[str]
    """A client that is cut off must not keep its locks."""
    lock_timeout: ClassVar[str]
    """Maintenance sends this first. MySQL does not detect a deadlock of table locks with row locks."""
    no_timeouts: ClassVar[Sequence[str]] = ()
    """These lift the limits of a role, which suit an application's requests, but not cold data or maintenance."""
    maintenance: ClassVar[Mapping[str, Sequence[str]]]
    """The statements for each {table}. {column} is a new name, and {position} a random place for it in MySQL's syntax.
    {old} is a column that was added earlier, and its statement is sometimes left out."""

    drop_schema: ClassVar[str]

    def driver_code(self) -> tuple[str, str]:
        """Returns Python code that defines `connect`, `Error` and `is_conflict`, and the password that it needs."""
        raise NotImplementedError

    def open_connection(self, **options: Any) -> Any:
        """Returns a connection of the driver, in autocommit mode. Override it to pass `options`, as for TLS."""
        raise NotImplementedError

    def session_statements(self) -> list[str]:
        """Returns what each new connection sends. A server may reject all but the first, which selects the schema."""
        raise NotImplementedError

    def begin(self, *, on_replica: bool) -> None:
        raise NotImplementedError

    def create_table(self, table: Table) -> list[str]:
        raise NotImplementedError

    def send_prepared(self, statement: str, literal: str) -> Reply:
        raise NotImplementedError

    def describe(self, error: Any) -> tuple[Any, str]:
        """Returns the code and the message of a driver's error."""
        raise NotImplementedError

    # Connections

    _cursor: Any = None
    _has_session = _is_prepared = False
    _pause_s = 0.0
    _cold_rows: ClassVar[Mapping[str, int]] = {}
    """How many each table was given in this run."""
    _missing: ClassVar[Mapping[str, str]] = {}
    """The tables and indexes that the server has refused to create, with its errors."""
    _first_primary: ClassVar[str] = ""

    def connect(self) -> None:
        try:
            self.db = self.open_connection()
        except self.driver_error as error:
            raise self._classified(error, "") from None
        self._cursor, self._has_session = self.db.cursor(), False

    def close(self) -> None:
        if self._cursor is not None:
            with suppress(self.driver_error):
                self.db.close()

    def query(self, statement: str, *arguments: Any, **options: Any) -> Reply:
        """Sends a statement without recording it. Its errors are classified as if it were in a transaction."""
        if self._cursor is None:
            self.connect()
        try:
            self._cursor.execute(statement, *arguments, **options)
            return Reply(self._cursor.fetchall() if self._cursor.description else (), self._cursor.rowcount)
        except self.driver_error as error:
            raise self._classified(error, statement) from None

    def ask(self, statement: str) -> Sequence[Sequence[Any]]:
        """Returns the rows of a statement, or none if this server or this user cannot run it."""
        if self._cursor is None:
            self.connect()
        try:
            return self.query(statement).rows
        except (Unsupported, Denied, Rejected):
            return ()

    def execute(self, statement: str, *sent: Any, **options: Any) -> Reply:
        """Sends and records a statement of an operation. `sent` has the driver's arguments, if those differ."""
        record_response = self.record_request(statement)
        try:
            reply = self.query(*sent or [statement], **options)
        except (Definite, Indefinite) as error:
            record_response(error)
            raise
        if self._cursor.description:
            record_response(" ".join(repr(str(row[0]).strip()) for row in reply.rows if row[0] is not None) or "no row")
        else:
            record_response(f"{reply.matched} changed" if reply.matched > 0 else "ok")
        return reply

    def send(self, statement: str, literal: str) -> Reply:
        """Sends a statement of a form. If it is prepared, the `literal` becomes a parameter."""
        if self._pause_s:
            time.sleep(self._pause_s * (crc32(statement.encode()) / 2**32) ** 4)
        if self._is_prepared and literal in statement:
            return self.send_prepared(statement, literal)
        return self.execute(statement)

    def _classified(self, error: Exception, statement: str) -> Exception:
        code, message = self.describe(error)
        meaning = self.errors.get(code, Definite)
        if issubclass(meaning, Refused):
            return meaning(f"conflict: {message}")
        if meaning is Definite:  # the connection may be broken, and closing it rolls back
            self.close()
            self._cursor = None
        if statement == COMMIT:
            meaning = Indefinite
        return meaning(f"{code or 'connection'}: {message}")

    def start_session(self) -> None:
        if self._cursor is None:
            self.connect()
        if not self._has_session:
            required, *optional = self.session_statements()
            self._set(required)
            for statement in optional:
                with suppress(Unsupported, Denied, Rejected):
                    self._set(statement)
            self._has_session = True

    def _prepare_long_statements(self, *settings: str) -> None:
        self.start_session()
        for statement in (*self.no_timeouts, *settings):
            with suppress(Unsupported, Denied, Rejected):
                self._set(statement)

    def _set(self, statement: str) -> None:
        """Applies one of the `session_statements`."""
        self.query(statement)

    @contextmanager
    def transaction(self, mode: str = LINEARIZABLE) -> Iterator[None]:
        self._is_prepared, self._pause_s = self.sending(), self.pacing()
        self.start_session()
        self.begin(on_replica=mode != LINEARIZABLE)
        try:
            yield
            self.execute(COMMIT)
        except Definite:
            if self._cursor is not None:
                self.execute("rollback")
            raise

    # The schema

    def all_tables(self) -> list[Table]:
        return [*type(self).tables.table.values()]

    def table_of(self, key: str) -> Table:
        table: Table = self.tables(key)
        return table

    def schema_statements(self) -> dict[str, list[str]]:
        """Returns the statements that create each table and optional index, by the name that `require` takes."""
        statements = {"members": [sql_forms.MEMBERS]}
        for table in self.all_tables():
            statements[table.name] = [*self.create_table(table), *table.then]
            indexes = (form.setup.format(table=table.name) for form in type(self).conditions.table.values())
            statements |= {index: [index] for index in indexes if index}
        return statements

    def setup_cluster(self) -> None:
        if not re.fullmatch(r"[a-z_][a-z0-9_]{,62}", type(self)().schema):
            raise BadInput(f"The parameter schema takes a lower-case name, not {self.schema!r}.")
        if self.is_replica():
            raise NotLeader("replica")
        if not self.query(f"select 1 from information_schema.schemata where schema_name = '{self.schema}'").rows:
            self.query(f"create schema {self.schema}")
        self.start_session()
        wanted, existing = self.schema_statements(), self._existing_tables()
        names = {*wanted, *re.findall(r"table if not exists (\w+)", " ".join(chain(*wanted.values())))}
        if MARKER not in existing and (taken := sorted(names & existing)):
            raise BadInput(
                f"The schema {self.schema} has a table {taken[0]} that raftstorm did not create: pass "
                "--param schema=NAME for another schema."
            )
        self._define(f"create table if not exists {MARKER} (id int primary key)")
        missing = {}
        for name, statements in wanted.items():
            try:
                for statement in statements:
                    self._define(statement)
            except Unsupported as error:
                missing[name] = str(error.args[0])
        type(self)._cold_rows = {}
        type(self)._missing, type(self)._first_primary = missing, self.node.name

    def _define(self, statement: str) -> None:
        """Sends a statement that creates something in our schema."""
        self.query(statement)

    def _existing_tables(self) -> set[str]:
        rows = self.query(f"select table_name from information_schema.tables where table_schema = '{self.schema}'").rows
        return {name for (name,) in rows}

    def why_not_joined(self) -> str | None:
        # Behind a proxy, a server that is no replica may be a shard, or belong to something else.
        is_expected = self.node.layout.supporting_ports is None or self.is_replica()
        has_tables = not self._first_primary or MARKER in self._existing_tables()
        return None if has_tables or not is_expected else f"it lacks the tables of {self._first_primary}"

    def is_replica(self) -> bool:
        raise NotImplementedError

    def server_version(self) -> str | None:
        return next((str(text).partition(" on ")[0] for (text,) in self.ask("select version()")), None)

    def require(self, name: str) -> None:
        if name in self._missing:
            raise Unsupported(self._missing[name])

    def standalone(self, requests: Sequence[str]) -> tuple[Standalone, dict[str, str]]:
        words, forms = set(re.findall(r"\w+", " ".join(requests))), type(self).conditions.table.values()
        schema, (use, *optional) = f"{self.schema[:50].replace('-', '_')}_reproduce", self.session_statements()
        session = [schema.join(use.rsplit(self.schema, 1))]
        for statement in optional:
            with suppress(Unsupported, Denied, Rejected):
                if statement != self.idle_timeout:  # which a person who types the statements would exceed
                    self._set(statement)
                    session.append(statement)
        setup = [self.drop_schema.format(schema), f"create schema {schema}", session[0]]
        for table, statements in self.schema_statements().items():
            if table in words:
                own = " ".join(each for each in requests if table in each)
                used = (form for form in forms if form.setup and form.sql.partition("{")[0] in own)
                setup += [*statements, *(form.setup.format(table=table) for form in used)]
        code, password = self.driver_code()
        send = driver_source("sql_send")
        return Standalone(setup, session, f"{code}\n\n{send}\n"), {"PASSWORD": password}

    # Operations

    def transact(self, steps: Sequence[Sequence[Any]]) -> list[list[Any]]:
        with self.transaction():
            return [[f, key, self._step(f, key, value)] for f, key, value in self.each_step(steps)]

    def _step(self, f: str, key: str, value: Any) -> Any:
        if f not in ("r", "at-least"):
            Row(self, key, f, int(value)).change(self.changes().sql)
            return value
        found = _decode(Row(self, key).select(self.reads().sql))
        if f == "at-least" and (not isinstance(found or 0, int) or (found or 0) < value):
            raise Refused("condition-failed")
        return found if f == "r" else value

    def read_together(self, keys: Sequence[str], mode: str = LINEARIZABLE) -> list[Any]:
        with self.transaction(mode):
            if mode == LINEARIZABLE:
                return [self._step("r", key, None) for key in self.each_step(keys)]
            # A replica takes no locks.
            return [_decode(Row(self, key).select(sql_forms.SELECT)) for key in self.each_step(keys)]

    def read(self, key: str, mode: str = LINEARIZABLE) -> Any:
        return self.read_together([key], mode)[0]

    def write(self, key: str, value: int) -> None:
        self.transact([["w", key, value]])

    def cas(self, key: str, expected: int | None, new: int) -> bool:
        with self.transaction():
            row = Row(self, key, "w", int(new))
            if is_match := _decode(row.lock()) == expected:
                row.change(sql_forms.INSERT if expected is None else self.changes().sql)  # a missing row has no lock
        return bool(is_match)

    def counter_read(self, key: str, mode: str = LINEARIZABLE) -> Any:
        return self.read(key, mode) or 0

    def counter_add(self, key: str, amount: int) -> None:
        self.transact([["add", key, amount]])

    def set_read(self, key: str, mode: str = LINEARIZABLE) -> list[int]:
        with self.transaction(mode):
            [members] = map(self._members, self.each_step([key]))
        return members

    def set_add(self, key: str, element: int) -> None:
        with self.transaction():
            self._add_member(key, element)

    def owners(self, key: str, mode: str = LINEARIZABLE) -> list[int]:
        return self.set_read(key, mode)

    def claim(self, key: str, owner: int) -> None:
        with self.transaction():
            if self._members(key):
                raise Refused("condition-failed")
            self._add_member(key, owner)

    def _members(self, key: str) -> list[int]:
        where = self.member_conditions().sql.format(key=literal_of(key))
        return [element for (element,) in self.send(f"select n from members where {where}", f"'{key}'").rows]

    def _add_member(self, key: str, element: int) -> None:
        self.send(f"insert into members (k, n, unindexed) values ('{key}', {int(element)}, '{key}')", literal_of(key))

    # Cold data

    def load_cold_data(self) -> None:
        self._prepare_long_statements()
        type(self)._cold_rows = sql_cold_data.load(self, self._missing)
        # This updates the statistics, and leaves gaps in full pages, which the rows of the load then fill.
        with suppress(Unsupported, Denied, Rejected):
            self._maintain("vacuum")

    def count_cold_data(self) -> dict[str, tuple[int, int]]:
        self._prepare_long_statements()
        return dict(sql_cold_data.count(self, self._cold_rows, self._missing))

    # Faults. Not every server has these statements, so only searches use them unasked.

    @fault(effects=[], target="leader", timeout=30, opt_in=True)
    def vacuum(self) -> Any:
        return self._maintain("vacuum")

    @fault(effects=[], target="leader", timeout=30, opt_in=True)
    def reindex(self) -> Any:
        return self._maintain("reindex")

    @fault(effects=[], target="leader", timeout=30, opt_in=True)
    def alter_table(self) -> Any:
        return self._maintain("alter-table")

    @fault(effects=[], target="leader", timeout=30, opt_in=True)
    def checkpoint(self) -> Any:
        return self._maintain("checkpoint")

    def _maintain(self, name: str) -> list[str] | bool:
        """Returns the server's errors, followed by the statements that have run. Raises the first error if none has."""
        lock, done, failures = _maintenance.setdefault((self.host, self.port, name), Lock()), [], []
        if not lock.acquire(blocking=False):
            return False
        tables = [each.name for each in self.all_tables() if each.name not in self._missing]
        try:
            self._prepare_long_statements(self.lock_timeout)
            for table, rows in self._cold_rows.items():
                with suppress(Refused, LockTimeout):
                    self.query(sql_cold_data.some_deletion(self._qualified(table), rows))
            statements = [each for table in ("members", *tables) for each in self._maintenance_of(table, name)]
            for statement in dict.fromkeys(statements):
                try:
                    # An update at a weaker level would hide conflicts between PostgreSQL's serializable transactions.
                    with self.transaction() if statement.startswith("update ") else nullcontext():
                        result = self.query(statement)
                    errors = [row[-1] for row in result.rows if "error" in row[2:3]]  # as in MySQL's OPTIMIZE TABLE
                except (Refused, LockTimeout) as error:
                    errors = [error]
                if errors:
                    failures.append(f"{statement} failed: {errors[0]}")
                else:
                    done.append(statement)
        except (Definite, Unsupported) as error:
            if not done:
                raise
            failures.insert(0, f"{statement} failed: {error}")
        finally:
            lock.release()
        if failures and not done:
            raise Rejected(failures[0])
        return [*failures, *done] or False

    def _maintenance_of(self, table: str, name: str) -> list[str]:
        templates = self.maintenance[name]
        added = sql_cold_data.added_columns(self, table) if any("{old}" in each for each in templates) else []
        column = f"added{token_hex(4)}"
        old = choice(added) if len(added) >= randint(1, sql_cold_data.MAX_ADDED_COLUMNS) else ""
        subclasses = (each for each in type(self).__mro__ if not each.__module__.startswith("raftstorm."))
        if any(vars(each).keys() & _WRITERS for each in subclasses):
            old = column
        position = choice(["", " first", *(f" after {each}" for each in ("k", "unindexed", *added))])
        fields = {"table": self._qualified(table), "column": column, "position": position, "old": old}
        return [each.format(**fields) for each in templates if old or "{old}" not in each]

    def _qualified(self, table: str) -> str:
        """Returns the name of a table for a statement outside a transaction."""
        return table


def _decode(texts: Sequence[str]) -> Any:
    """Several rows for one key are returned as they are, for the checkers to report."""
    numbers = [
        int(each) if each.removeprefix("-").isdecimal() else each
        for text in texts
        for each in text.lstrip(",").split(",")
    ]
    return numbers[0] if len(numbers) == 1 and not texts[0].startswith(",") else numbers or None
