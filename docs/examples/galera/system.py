"""MariaDB Galera Cluster. Every node accepts writes. The parameters default to their safe values."""

from raftstorm.client import parameter
from raftstorm.clients.mysql import MySQL


class Galera(MySQL):
    user = parameter("example")
    level = parameter("repeatable-read")
    wsrep_sync_wait = parameter(1, choices=[0])
    innodb_flush_log_at_trx_commit = parameter(1, choices=[0, 2])
    innodb_snapshot_isolation = parameter(1, choices=[0])
    workloads = ("set", "append")
    isolation = "snapshot-isolation"  # which innodb_snapshot_isolation adds to that level
    excluded_forms = ("for-share",)  # it can see past the snapshot: see `raftstorm docs mariadb`

    def is_replica(self):
        return False  # saves two queries before each transaction

    def set_read(self, key, mode="linearizable"):
        """A node is behind only briefly, and would catch up during the round trips that begin a transaction."""
        self.start_session()
        return [element for (element,) in self.query("select n from members where k = %s", [key]).rows]

    def setup_cluster(self):
        self.run_command(["mariadb", "-uroot", "-e", "create user if not exists example; grant all on *.* to example"])
        super().setup_cluster()

    def session_statements(self):
        return [
            *super().session_statements(),
            f"set wsrep_sync_wait = {self.wsrep_sync_wait}",
            f"set innodb_snapshot_isolation = {self.innodb_snapshot_isolation}",
            f"set global innodb_flush_log_at_trx_commit = {self.innodb_flush_log_at_trx_commit}",
        ]
