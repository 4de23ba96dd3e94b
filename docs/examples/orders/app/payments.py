"""Stands in for a payment provider. It charges once for each idempotency key, and its ledger survives a crash."""

import sqlite3
import time
from threading import Lock

from common import serve

LATENCY_S = 0.1
lock = Lock()
ledger = sqlite3.connect("/data/ledger.db", isolation_level=None, check_same_thread=False)
ledger.executescript("pragma journal_mode = wal; create table if not exists charges (key unique, customer, number)")


def handle(path, order, key):
    if path.startswith("/charges/"):
        with lock:
            rows = ledger.execute("select number from charges where customer = ?", [path.removeprefix("/charges/")])
            return 200, [number for (number,) in rows]
    time.sleep(LATENCY_S)
    if path.startswith("/cards/"):
        return 200, "a card"
    with lock:
        ledger.execute("insert or ignore into charges values (?, ?, ?)", (key, order["customer"], order["number"]))
    return 200, "charged"


serve(9000, handle)
