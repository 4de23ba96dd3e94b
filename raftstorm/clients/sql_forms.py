"""The forms that PostgreSQL and MySQL share: where a row is, how it is found, and how it is read and changed.

A key's row has the key in three columns: `k` is unique, `sk` has a secondary index, and `unindexed` has none. `id` is a
number without meaning, and `val` is text: a number, or a list such as ",1,2". A set has a row for each element.

Statements are templates, with the fields of `Row`. A form's `level` is the weakest at which it is equivalent to the
plain one. A form that finds less than it expects must end in a conflict, and never in a success.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from hashlib import sha256
from typing import Any, Final, NamedTuple

from raftstorm.client import Refused

LEVELS: Final = ("read-committed", "repeatable-read", "serializable")
READ_COMMITTED, REPEATABLE_READ, SERIALIZABLE = LEVELS

UNIQUE_KEY: Final = "primary key (id), unique (k)"
INSERT: Final = "insert into {table} (id, k, sk, unindexed, val) values ({id}, {key}, {key}, {key}, {value})"
UPDATE: Final = "update {table} set val = {changed} where {where}"
SELECT: Final = "select val from {table} where {where}"
DELETE: Final = "delete from {table} where {where}"


class Form(NamedTuple):
    sql: Any
    """A statement or a condition. A form of `changes` may be a function of a `Row` instead."""
    level: str = READ_COMMITTED
    setup: str = ""
    """A statement that creates what it needs on each {table}."""


class Table(NamedTuple):
    name: str
    keys: str = "primary key (k)"
    indexed: str = "sk"
    options: str = ""
    """What follows the columns in CREATE TABLE."""
    then: Sequence[str] = ()
    value: str = "{}"
    """The expression that stores a value."""


class Reply(NamedTuple):
    rows: Sequence[Sequence[Any]]
    matched: int


class Duplicate(Refused):
    """An insert has met an existing row."""


@lru_cache(maxsize=1024)
def literal_of(key: str) -> str:
    if not re.fullmatch(r"[\w/.:-]{1,64}", key):  # a schedule can name any key
        raise ValueError(f"a key has up to 64 letters, digits and characters of _/.:-, not {key!r:.80}")
    return f"'{key}'"


@lru_cache(maxsize=1024)
def _hash(text: str) -> int:
    return int(sha256(text.encode()).hexdigest(), 16)


@dataclass
class Row:
    """One step's access to the row of a key. `f` is "r", "w", "append" or "add"."""

    client: Any
    key: str
    f: str = "r"
    argument: int = 0

    def __post_init__(self) -> None:
        self._literal = literal_of(self.key)
        self._table: Table = self.client.table_of(self.key)
        self.client.require(self._table.name)
        self._where = ""

    def run(self, template: str, *, old: Sequence[str] = ()) -> Reply:
        """Sends a statement. Its {value} is the step's result on the `old` value, and {changed} that on the row's."""
        key, table = self._literal, self._table.name
        if "{where}" in template and not self._where:  # chosen only now, so that a failure names no unused form
            form = self.client.conditions()
            self.client.require(form.setup.format(table=table))
            self._where = form.sql.format(key=key)
        text, changed = str(self.argument), ""
        if self.f == "append":
            text, changed = "".join([*old, f",{text}"]), f"concat({table}.val, ',{text}')"
        elif self.f == "add":
            total = f"cast({table}.val as decimal) + {text}"
            text, changed = str(sum(map(int, old), self.argument)), f"cast({total} as char(20))"
        value = self._table.value.format(f"'{text}'")
        # The same step always sends the same statement. MySQL's upsert would mistake two keys with one id for one.
        # The order of a row's ids does not depend on its key, because a replay of its statements has another.
        number = (_hash(str(self.argument)) % 90 + 10) * 10**12 + _hash(self.key) % 10**12
        fields = {"id": number, "value": value, "changed": changed or value}
        reply: Reply = self.client.send(template.format(table=table, key=key, where=self._where, **fields), key)
        return reply

    def select(self, template: str) -> list[str]:
        return [text.strip() for (text,) in self.run(template).rows if text is not None]

    def lock(self) -> list[str]:
        return self.select(f"{SELECT} for update")

    def change(self, how: str | Callable[[Row], None]) -> None:
        if callable(how):
            how(self)
        elif not self.run(how).matched:
            raise Refused("conflict: the row has changed")


def update_or_insert(row: Row, update: str = UPDATE) -> None:
    if not row.run(update).matched:
        row.run(INSERT)


def change_key(row: Row) -> None:
    update_or_insert(row, "update {table} set id = {id}, val = {changed} where {where}")


def insert_or_update(insert: str, row: Row) -> None:
    if not row.run(insert).matched:
        row.change(UPDATE)


def insert_in_savepoint(row: Row) -> None:
    row.run("savepoint s")
    try:
        row.run(INSERT)
    except Duplicate:
        row.run("rollback to savepoint s")
        row.change(UPDATE)


def undo_a_change(row: Row) -> None:
    row.run("savepoint s")
    row.run(UPDATE)
    row.run("rollback to savepoint s")
    update_or_insert(row)


def read_modify_write(row: Row) -> None:
    if not (old := row.lock()) or not row.run("update {table} set val = {value} where {where}", old=old).matched:
        row.run(INSERT, old=old)


def delete_and_insert(row: Row) -> None:
    if old := row.lock():
        row.run(DELETE)
    row.run(INSERT, old=old)


TABLES: Final = {
    "primary-key": Table("items"),
    "second-table": Table("others"),
    "covering-index": Table("covered", indexed="sk, val"),
    "large-values": Table("padded", value="concat(repeat(' ', 9000), {})"),
}
CONDITIONS: Final = {
    "by-key": Form("k = {key}"),
    "secondary-index": Form("sk = {key}"),
    "full-scan": Form("unindexed = {key}"),
    "key-range": Form("k >= {key} and unindexed = {key}"),
    "index-range": Form("sk >= {key} and sk <= {key}"),
    "either-index": Form("(k = {key} or sk = {key})"),
}
READS: Final = {
    "select": Form(SELECT),
    "join": Form("select val from {table} join (select k as found from {table} where {where}) as f on k = found"),
    "aggregate": Form("select max(val) from {table} where {where}"),
    "backward-scan": Form(f"{SELECT} order by k desc"),
    "for-update": Form(f"{SELECT} for update"),
}
CHANGES: Final = {
    "update-insert": Form(update_or_insert),
    "savepoint-insert": Form(insert_in_savepoint),
    "savepoint-rollback": Form(undo_a_change),
    "read-modify-write": Form(read_modify_write),
}
MEMBERS: Final = (
    "create table if not exists members (k varchar(64), n bigint, unindexed varchar(64), primary key (k, n))"
)
MEMBER_CONDITIONS: Final = {"members-by-key": Form("k = {key}"), "members-scan": Form("unindexed = {key}")}
