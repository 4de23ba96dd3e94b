"""PostgreSQL under Patroni, with the ready-made client. etcd needs no client: faults hit it all the same."""

from raftstorm.client import parameter
from raftstorm.clients.postgres import Postgres

METRICS = 'import urllib.request as r; print(r.urlopen("http://localhost:2379/metrics").read())'


class Patroni(Postgres):
    synchronous = parameter(False)
    password = parameter("example")
    workloads = ("set",)
    leader_commands = {"etcd": f"python3 -c '{METRICS}' | grep -q 'etcd_server_is_leader 1'"}  # noqa: RUF012

    def setup_cluster(self):
        super().setup_cluster()
        if self.synchronous:
            self.run_command("patronictl -c /etc/patroni.yml edit-config --force --set synchronous_mode=true")
            if "Sync Standby" not in self.run_command("patronictl -c /etc/patroni.yml list"):
                raise TimeoutError("no standby is synchronous yet")
