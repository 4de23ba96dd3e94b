"""Compares the transactions per second of `--system postgres` at `--rate 0` with those of a bare loop.

    python -m benchmarks.sql_throughput

It needs Debian's PostgreSQL. After a run of the append workload, and on the same server, ten threads send the run's
recorded statements through psycopg, in the order of their transactions and into empty tables. That gives the same
statements and nearly the same contention. Aborted transactions count on both sides.
"""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

import psycopg

import raftstorm
from raftstorm.clients.postgres import Postgres
from tests.clients.sql_servers import PostgresServer

SECONDS, THREADS, ROUNDS = 10, 10, 3


def compare(client, history):
    events = [json.loads(line) for line in history.read_text().split("\n")[:-1]]
    sent, transactions = {}, {}
    for event in events:
        if event["type"] == "invoke":
            sent[event["process"]] = event["index"]
        elif event.get("requests") and not event.get("probe"):
            transactions[sent[event["process"]]] = [request["text"] for request in event["requests"]]
    waiting = iter([transactions[index] for index in sorted(transactions)])
    client.schema = "bare"
    client.setup_cluster()

    def work(_):
        with client.open_connection() as connection:
            cursor = connection.cursor()
            for statement in client.session_statements():
                cursor.execute(statement)
            for statements in waiting:
                try:
                    for statement in statements:
                        if cursor.execute(statement).description:
                            cursor.fetchall()
                except psycopg.OperationalError:
                    cursor.execute("rollback")

    began = time.monotonic()
    with ThreadPoolExecutor(THREADS) as pool:
        list(pool.map(work, range(THREADS)))
    ours, bare = len(transactions) / SECONDS, len(transactions) / (time.monotonic() - began)
    print(f"raftstorm {ours:,.0f}/s, bare loop {bare:,.0f}/s: {ours / bare:.0%}")


def measure(seed):
    with TemporaryDirectory() as results:
        histories = [Path(results, "run", "history.jsonl")]

        class Compared(Postgres):
            def before_final_reads(self):
                if histories:
                    compare(self, histories.pop())

        load = {"workload": "append", "forms": "plain", "rate": 0, "concurrency": THREADS, "time_limit": SECONDS}
        cluster = {"cluster": "local", "nodes": 1, "nemesis": "none"}
        raftstorm.run(system=PostgresServer(Compared), seed=seed, results=results, name="run", **load, **cluster)


if __name__ == "__main__":
    for seed in range(ROUNDS):
        measure(seed)
