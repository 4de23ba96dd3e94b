"""Nomad's servers through the Variables API: one variable per key."""

import http.client
import json

from raftstorm.client import Client, Definite, Status, parameter


class Nomad(Client):
    client_ports = (4646,)
    implements_raft = True
    recovery_timeout_s = 20
    snapshot_threshold = parameter(8192, safe=(20,), env="SNAPSHOT_THRESHOLD")
    snapshot_interval = parameter("120s", safe=("200ms",), env="SNAPSHOT_INTERVAL")
    trailing_logs = parameter(10240, safe=(5,), env="TRAILING_LOGS")

    def connect(self):
        self.http = http.client.HTTPConnection(self.host, self.port, timeout=self.timeout)
        self.call("GET", "status/leader?stale", allow=(500,))

    def close(self):
        self.http.close()

    def setup_cluster(self):
        self.write("ready", 1)  # this fails until the leader has created the keyring

    def call(self, method, path, body=None, allow=()):
        self.http.request(method, f"/v1/{path}", body and json.dumps(body))
        response = self.http.getresponse()
        text = response.read().decode()
        if response.status == 200:
            return json.loads(text or "{}")
        if response.status in allow:
            return None
        raise (Definite if text.endswith("No cluster leader") else OSError)(f"{response.status} {text}")

    def read(self, key):
        # Nomad's reads rely on a leader lease, but a failing check-and-set goes through the log.
        self.call("PUT", "var/barrier?cas=1", {"Items": {"v": "0"}}, allow=(409,))
        found = self.call("GET", f"var/{key}", allow=(404,))
        return found and int(found["Items"]["v"])

    def write(self, key, value):
        self.call("PUT", f"var/{key}", {"Items": {"v": str(value)}})

    def status(self):
        raft = self.call("GET", "agent/self")["stats"]["raft"]
        last = "last_snapshot" if int(raft["last_snapshot_index"]) > int(raft["last_log_index"]) else "last_log"
        return Status(
            role=raft["state"].lower(),
            term=int(raft["term"]),
            commit=int(raft["commit_index"]),
            applied=int(raft["applied_index"]),
            last_index=int(raft[f"{last}_index"]),
            last_term=int(raft[f"{last}_term"]),
            snapshot_index=int(raft["last_snapshot_index"]),
        )

    def transfer_leadership(self, to):
        servers = self.call("GET", "operator/raft/configuration?stale")["Servers"]
        [target] = [each["ID"] for each in servers if each["Node"].startswith(to)]
        self.call("PUT", f"operator/raft/transfer-leadership?id={target}")
