"""The order service. It stores an order and its message in one transaction, once for each idempotency key."""

import json

from common import MISTAKE, Broker, log, serve, transaction


def place_order(order, key):
    if order["quantity"] < 1:
        return 422, "nothing was ordered"
    if MISTAKE == "check-then-insert":
        with transaction() as db:
            db.execute("select from idempotency_keys where key = %s", (key,))
            is_new = not db.rowcount
    with transaction() as db:
        db.execute("insert into idempotency_keys values (%s) on conflict do nothing", (key,))
        if MISTAKE != "check-then-insert":
            is_new = db.rowcount == 1
        if not is_new:
            return 200, "already accepted"
        db.execute("insert into orders (customer, number) values (%(customer)s, %(number)s) returning id", order)
        message = json.dumps({**order, "id": db.fetchone()[0]})
        if MISTAKE != "no-outbox":
            db.execute("insert into outbox (message) values (%s)", (message,))
    log.info("stored order %s", key)
    if MISTAKE == "no-outbox":
        with Broker() as broker:
            broker.call("orders", message)
    return 201, "accepted"


def handle(path, body, key):
    if path == "/orders":
        return place_order(body, key)
    return 200, "ready"


serve(8000, handle)
