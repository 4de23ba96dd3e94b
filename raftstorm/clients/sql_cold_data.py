"""The cold rows of the SQL clients, and the columns that `alter-table` adds.

Row n has the value n and a key such as "e100000~", whose letter depends on n. These sort among the keys of the load,
which cannot contain "~". The rows of every second letter are *expendable*: maintenance first deletes a range of them,
so that it has dead entries and empty pages to deal with. The others must all survive.

An added column has the default 1, and some rows get a value that follows from their key.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from itertools import product
from random import choice
from string import ascii_lowercase
from typing import TYPE_CHECKING, Final

from raftstorm.client import Unsupported

if TYPE_CHECKING:
    from raftstorm.clients.sql import SQL

FIRST: Final = 100_000
"""All numbers have six digits, so that rows whose keys begin alike are near each other in the table too."""
ROWS: Final = 100_000
"""In each table, if a run uses one or two. More tables share twice as many."""
DRAWS: Final = 1000
"""This many calls of a family return every form that the run uses."""
BATCH: Final = 10_000
MAX_ADDED_COLUMNS: Final = 3
ADDED_VALUE: Final = "length(k) + 100"
FILL_COLUMN: Final = f"update {{table}} set {{column}} = {ADDED_VALUE} where k like '%1' or k like '%12~'"

_DIGITS: Final = " union all ".join(f"select {digit} as d" for digit in range(10))
_INSERT: Final = (
    "insert into {table} (id, k, sk, unindexed, val) "
    f"select {10**13} + (n - {FIRST}) * {3 * 10**9}, k, k, k, concat(n) "
    f"from (select n, concat(substr('{ascii_lowercase}', mod(n, 26) + 1, 1), n, '~') as k "
    "from (select {first} + a.d + 10 * b.d + 100 * c.d + 1000 * e.d as n "
    f"from ({_DIGITS}) as a, ({_DIGITS}) as b, ({_DIGITS}) as c, ({_DIGITS}) as e) as numbers) as named"
)
_IS_KEPT: Final = f"unindexed like '%~' and mod(ascii(unindexed) - {ord('a')}, 2) = 0"
_IS_INTACT: Final = "k = concat(substr(k, 1, 1), val, '~') and sk = k and unindexed = k"
_COUNT_FOUND: Final = (
    "select sum(case when copies = 1 and (select count(*) from {table} where {where}) = 1 then 1 else 0 end), "
    "sum(copies), sum(is_expendable) from (select unindexed as wanted, count(*) as copies, "
    f"max(case when unindexed like '%~' and not ({_IS_KEPT}) then 1 else 0 end) as is_expendable "
    "from {table} where unindexed not like '%~' or unindexed like '%{ending}~' group by unindexed) as every_key"
)
_ALWAYS_INDEXED: Final = ("by-key", "secondary-index")


def load(client: SQL, missing: Container[str]) -> dict[str, int]:
    """Fills the tables that the run's keys use, and returns the number of rows of each."""
    names = (client.table_of(f"cold{number}").name for number in range(DRAWS))
    tables = sorted({name for name in names if name not in missing})
    rows = max(1, 2 * ROWS // max(2, len(tables)) // BATCH) * BATCH
    unused = {form.setup for form in type(client).conditions.table.values()} - _used_indexes(client)
    for table, setup in product(tables, unused):  # they would take most of the time of loading and of maintenance
        if index := re.match(r"create index if not exists (\w+) ", setup.format(table=table)):
            with suppress(Unsupported), client.transaction():
                client.query(f"drop index if exists {index[1]}")
    for table, first in product(tables, range(FIRST, FIRST + rows, BATCH)):
        with client.transaction():
            client.query(_INSERT.format(table=table, first=first))
    return dict.fromkeys(tables, rows)


def _used_indexes(client: SQL) -> set[str]:
    """Returns the `setup` of each condition that the run uses."""
    return {client.conditions().setup for _ in range(DRAWS)}


def some_deletion(table: str, rows: int) -> str:
    """The gaps are late in the table. A row of the load that fills one has time to change before a scan gets there."""
    start = f"{choice(ascii_lowercase[1::2])}{choice(range(FIRST + rows * 3 // 5, FIRST + rows)) // BATCH}"
    return f"delete from {table} where k like '{start}%~'"


def added_columns(client: SQL, table: str) -> list[str]:
    where = f"table_schema = '{client.schema}' and table_name = '{table}' and column_name like 'added%'"
    return [str(name) for (name,) in client.ask(f"select column_name from information_schema.columns where {where}")]


def count(client: SQL, tables: Mapping[str, int], missing: Container[str]) -> Iterator[tuple[str, tuple[int, int]]]:
    """Counts the intact rows of each table by a scan. Each index must then find each row once, also the load's.

    A damaged unique index admits a key again, and then finds one of its two rows. Neither counts as intact."""
    conditions, optional = type(client).conditions.table, _used_indexes(client) - {""}
    indexes = [name for name, form in conditions.items() if name in _ALWAYS_INDEXED or form.setup in optional]
    for table, rows in tables.items():
        columns = [f"{column} in (1, {ADDED_VALUE})" for column in added_columns(client, table)]
        with client.transaction("stale"):
            is_intact = " and ".join([_IS_KEPT, _IS_INTACT, *columns])
            [(intact,)] = client.query(f"select count(distinct unindexed) from {table} where {is_intact}").rows
            yield f"the table {table}", (intact, rows // 2)
            for name in indexes:
                if conditions[name].setup.format(table=table) in missing:
                    continue
                # A look-up in an optional index, such as GIN, may cost a hundred times as much, and in BRIN yet more.
                ending = "000" if f"-{name}" in client.cold_data_forms else "0" if conditions[name].setup else ""
                condition = conditions[name].sql.format(key="wanted")
                [row] = client.query(_COUNT_FOUND.format(table=table, where=condition, ending=ending)).rows
                found, total, expendable = (int(each or 0) for each in row)
                if found == total:  # this is compared with the first count, so it must not fall with our own deletions
                    found = total = total - expendable
                yield f"{table} as read with the form {name}", (found, total)
