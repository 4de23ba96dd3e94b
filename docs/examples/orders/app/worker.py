"""Moves messages from the outbox to the broker, and charges the orders that the broker delivers."""

import json
import os
import time
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from threading import Thread

from common import MISTAKE, TIMEOUT_S, Broker, log, transaction

CONSUMERS = 12
STREAM = {"name": "orders", "subjects": ["orders"]}
CONSUMER = {
    "stream_name": "orders",
    "config": {"durable_name": "worker", "ack_policy": "explicit", "ack_wait": 3 * 10**9},
}


def relay(broker):
    broker.call("$JS.API.STREAM.CREATE.orders", json.dumps(STREAM))
    broker.call("$JS.API.CONSUMER.DURABLE.CREATE.orders.worker", json.dumps(CONSUMER))
    while True:
        with transaction() as db:  # the rows stay unless the broker has confirmed every message
            db.execute("delete from outbox returning message")
            for (message,) in db.fetchall():
                broker.call("orders", message)
        time.sleep(0.1)


def consume(broker):
    with closing(HTTPConnection(os.environ["PAYMENTS"], timeout=TIMEOUT_S)) as payments:
        while True:
            order, acknowledgement = broker.request(
                "$JS.API.CONSUMER.MSG.NEXT.orders.worker", '{"batch": 1, "expires": 1000000000}'
            )
            if order is None:
                continue
            if MISTAKE == "early-ack":
                broker.call(acknowledgement)
            log.info("charging order %s-%s", order["customer"], order["number"])
            card = call_provider(payments, "GET", f"/cards/{order['customer']}")
            call_provider(payments, "POST", "/charges", {**order, "card": card}, key=f"order-{order['id']}")
            log.info("charged order %s-%s", order["customer"], order["number"])
            if MISTAKE != "early-ack":
                broker.call(acknowledgement)


def call_provider(payments, method, path, body=None, key=None):
    headers = {"Idempotency-Key": key} if key else {}
    while True:
        try:
            payments.request(method, path, json.dumps(body).encode(), headers)
            response = payments.getresponse()
            result = json.load(response)
            if response.status == 200:
                return result
        except (OSError, ValueError, HTTPException) as error:
            log.warning("retrying a call to the provider: %r", error)
            payments.close()
        if MISTAKE == "retry-without-key":
            headers = {}
        time.sleep(0.2)


def keep_running(task):
    while True:
        try:
            with Broker() as broker:
                task(broker)
        except Exception as error:
            log.warning("reconnecting: %r", error)
            time.sleep(0.3)


for task in (relay, *[consume] * CONSUMERS):
    Thread(target=keep_running, args=[task]).start()
