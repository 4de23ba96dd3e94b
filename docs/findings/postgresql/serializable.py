"""Shows three violations of SERIALIZABLE in PostgreSQL, each beside a control. See README.md.

    pip install "psycopg[binary]"
    python serializable.py "host=127.0.0.1 user=postgres"

It replaces the schema raftstorm_reproduce. Each case returns True if transactions committed that fit no serial order.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import psycopg

BEGIN = "begin isolation level serializable"
SETUP = """
drop schema if exists raftstorm_reproduce cascade; create schema raftstorm_reproduce;
create table t (id int primary key, k int); create index by_k on t (k); insert into t values (0, 0);
create table x as select 0 as v; create table y as select 0 as v
"""
pool = ThreadPoolExecutor()


def value(session, query):
    return session.execute(query).fetchone()[0]


def start(session, statement):
    """Sends a statement that may wait for a lock, and gives all waiting statements time to advance."""
    future = pool.submit(session.execute, statement)
    time.sleep(0.5)
    return future


def slow_commit(connect, locks):
    """B misses A's write, and the reader sees A's write but not B's."""
    a, b, reader, observer = (connect() for _ in range(4))
    for session in (a, b, reader):
        session.execute(BEGIN)
    missed = value(b, "select v from x") == 0
    b.execute("update y set v = 1")
    a.execute("update x set v = 1")
    # Nobody wants these locks. Releasing them prolongs the last part of A's commit.
    a.execute(f"select count(pg_advisory_xact_lock(i)) from generate_series(1, {locks}) i")
    commit = pool.submit(a.execute, "commit")
    while not value(observer, "select v from x") and not commit.done():
        pass
    x = value(reader, "select v from x")
    b.execute("commit")
    commit.result()
    y = value(reader, "select v from y")
    reader.execute("commit")
    return missed and (x, y) == (1, 0)


def retired_index(connect, statement):
    """A and B each find no row, and then insert the one that the other has looked for."""
    a, b, other, admin = (connect() for _ in range(4))
    if is_rebuilt := statement.startswith("reindex"):  # an old snapshot delays it, so that A uses the old index
        other.execute("begin isolation level repeatable read; select 1")
        maintenance = start(admin, statement)
    a.execute(BEGIN)
    found = value(a, "select count(*) from t where k = 1")
    if is_rebuilt:
        start(other, "commit")
    else:
        maintenance = start(admin, statement)
    b.execute(BEGIN)  # the statement now waits for A, but not for B
    found += value(b, "select count(*) from t where k = 2")
    a.execute("insert into t values (2, 2)")
    other.execute("begin; insert into t values (1, 9)")
    insert = start(b, "insert into t values (1, 1)")  # waits at the primary key, between the table and by_k
    start(a, "commit").result()
    other.execute("rollback")
    insert.result()
    b.execute("commit")
    maintenance.result()
    return found == 0


def tid_range(connect, condition):
    """A and B each count one row, and then add another."""
    sessions = connect(), connect()
    for session in sessions:
        session.execute(BEGIN)
    counts = [value(session, f"select count(*) from x where {condition}") for session in sessions]
    for statement in ("insert into x values (1)", "commit"):
        for session in sessions:
            session.execute(statement)
    return counts == [1, 1]


def is_violated(case, argument):
    with ExitStack() as sessions:

        def connect():
            options = "-c search_path=raftstorm_reproduce -c enable_seqscan=off -c jit=off -c synchronous_commit=off"
            session = psycopg.connect(sys.argv[1], autocommit=True, options=options)
            sessions.callback(session.close)
            sessions.callback(session.rollback)  # which first waits for a statement that is still running
            return session

        connect().execute(SETUP)
        try:
            return case(connect, argument)
        except psycopg.errors.SerializationFailure:
            return False


for case, attempts, arguments in (
    (slow_commit, 30, [0, 10_000]),
    (retired_index, 3, ["select 1", "reindex index concurrently by_k", "drop index concurrently by_k"]),
    (tid_range, 3, ["true", "ctid > '(0,0)'"]),
):
    for argument in arguments:
        violations = sum(is_violated(case, argument) for _ in range(attempts))
        print(f"{case.__name__}({argument!r}): not serializable in {violations} of {attempts} attempts", flush=True)
