"""Every line of the application's log reaches the sink at least once."""

import json
from contextlib import closing
from http.client import HTTPConnection

from raftstorm.client import Client, fault, parameter


class SyslogNg(Client):
    read_modes = ("eventual",)
    at_least_once = True
    convergence_timeout_s = 15
    startup_timeout_s = 10  # the shipper connects only when it has work, so every start waits for most of this
    reliable = parameter("yes", choices=["no"], env="RELIABLE")
    batch = parameter(1, safe=(10,), env="BATCH")

    def connect(self):
        self.call("app", "GET", "/")

    def call(self, service, method, path, body=None):
        with closing(HTTPConnection(*self.resolve(service, 9000), timeout=self.timeout)) as connection:
            connection.request(method, path, body)
            response = connection.getresponse()
            if response.status != 200:
                raise ConnectionError(response.status)
            return response.read()

    def set_add(self, key, element):
        self.call("app", "POST", "/", f"{key} {element} {'x' * 2000}")  # long lines make the buffer wrap around

    def set_read(self, key):
        return json.loads(self.call("sink", "GET", f"/{key}"))

    @fault(effects=[])
    def reload(self):
        self.run_command("kill -HUP $PID", node="shipper")

    @fault(effects=[])
    def throttle(self):
        self.call("sink", "PUT", "/429")

    @throttle.undo
    def accept(self):
        self.call("sink", "PUT", "/200")
