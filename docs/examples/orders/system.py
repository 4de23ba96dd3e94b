"""Every accepted order is eventually charged exactly once, and no rejected one is."""

import json
from http.client import HTTPConnection

from raftstorm.client import Client, Refused, parameter

MISTAKES = ["no-outbox", "early-ack", "retry-without-key", "check-then-insert"]


class Orders(Client):
    mistake = parameter("none", choices=MISTAKES, env="MISTAKE")
    read_modes = ("eventual",)
    convergence_timeout_s = 20
    idempotent = True

    def connect(self):
        self.api = HTTPConnection(self.host, self.port, timeout=self.timeout)
        self.payments = HTTPConnection(*self.resolve("payments", 9000), timeout=self.timeout)

    def close(self):
        self.api.close()
        self.payments.close()

    def set_add(self, key, element):
        order = {"customer": key, "number": element, "quantity": element % 10}  # every tenth is invalid
        call(self.api, "POST", "/orders", json.dumps(order).encode(), {"Idempotency-Key": f"{key}-{element}"})

    def set_read(self, key):
        return call(self.payments, "GET", f"/charges/{key}")

    def status(self):
        call(self.api, "GET", "/health")
        return "ready"


def call(connection, *request):
    connection.request(*request)
    response = connection.getresponse()
    result = json.load(response)
    if response.status == 422:
        raise Refused(result)
    if response.status >= 300:
        raise ConnectionError(f"{response.status}: {result}")  # the order may have been stored
    return result
