"""SeaweedFS through its filer's HTTP interface, with a file for each register."""

from http.client import HTTPConnection

from raftstorm.client import Client


class SeaweedFS(Client):
    client_ports = (8888,)
    system_version = "4.18"
    startup_timeout_s = 40

    def connect(self):
        self.http = HTTPConnection(self.host, self.port, timeout=self.timeout)
        self.http.connect()

    def close(self):
        self.http.close()

    def call(self, method, path, body=None):
        self.http.request(method, path, body)
        response = self.http.getresponse()
        text = response.read().decode()
        if response.status == 404 and method == "GET":
            return None
        if response.status >= 300:
            raise ConnectionError(f"{response.status} {text[:200]}")
        return text

    def read(self, key):
        text = self.call("GET", f"/kv/{key}")
        return text and int(text)

    def write(self, key, value):
        self.call("PUT", f"/kv/{key}?fsync=true", str(value))
