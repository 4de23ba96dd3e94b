"""Every accepted job eventually runs at least once."""

import json
from contextlib import closing
from http.client import HTTPConnection

from raftstorm.client import Client, parameter


class Jobs(Client):
    read_modes = ("eventual",)
    at_least_once = True
    convergence_timeout_s = parameter(30)

    def set_add(self, key, element):
        self.call((self.host, self.port), "POST", f"/{key}/{element}")

    def set_read(self, key):
        return self.call(self.resolve("ledger", 9000), "GET", f"/{key}")

    def status(self):
        self.call((self.host, self.port), "GET", "/")
        return "ready"

    def call(self, address, method, path):
        with closing(HTTPConnection(*address, timeout=self.timeout)) as connection:
            connection.request(method, path)
            response = connection.getresponse()
            result = json.load(response)
        if response.status != 200:
            raise ConnectionError(f"{response.status}: {result}")
        return result
