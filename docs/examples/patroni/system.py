"""PostgreSQL under Patroni, through psycopg. etcd needs no client: faults hit it all the same."""

import psycopg

from raftstorm.client import Client, parameter

METRICS = 'import urllib.request as r; print(r.urlopen("http://localhost:2379/metrics").read())'


class Patroni(Client):
    synchronous = parameter(False)
    client_ports = (5432,)
    leader_commands = {"etcd": f"python3 -c '{METRICS}' | grep -q 'etcd_server_is_leader 1'"}  # noqa: RUF012
    startup_timeout_s = 120
    not_leader_errors = (psycopg.errors.ReadOnlySqlTransaction, psycopg.errors.FeatureNotSupported)

    def connect(self):
        self.db = psycopg.connect(
            host=self.host, port=self.port, user="postgres", password="example", autocommit=True, connect_timeout=2
        )

    def close(self):
        self.db.close()

    def setup_cluster(self):
        if self.synchronous:
            self.run_command("patronictl -c /etc/patroni.yml edit-config --force --set synchronous_mode=true")
            if "Sync Standby" not in self.run_command("patronictl -c /etc/patroni.yml list"):
                raise TimeoutError("no standby is synchronous yet")

    def set_add(self, key, element):
        self.db.execute("insert into elements values (%s, %s)", (key, element))

    def set_read(self, key):
        with self.db.transaction():
            self.db.execute("set transaction read write")  # a standby, which may lag behind, rejects this
            return [element for (element,) in self.db.execute("select element from elements where key = %s", (key,))]

    def status(self):
        return "standby" if self.db.execute("select pg_is_in_recovery()").fetchone()[0] else "primary"
