import time
from contextlib import closing

from raftstorm.client import fault
from raftstorm.clients.postgres import Postgres


class Fenced(Postgres):
    not_promised = ("replication", "convergence", "durability")  # the former primary never rejoins

    @fault(effects=[], target="leader", timeout=30)
    def fail_over(self):
        self.query("alter system set default_transaction_read_only = on")
        self.query("select pg_reload_conf()")
        time.sleep(3)  # for the transactions in progress, and for the standby
        self.host, self.port = self.resolve("pg2", 5432)
        with closing(self.open_connection()) as standby:
            return standby.execute("select pg_promote()").fetchone()[0]
