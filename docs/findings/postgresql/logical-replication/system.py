"""Rows are inserted through the pool, and read from the subscriber. The table has no key, so duplicates would show."""

import psycopg

from raftstorm.client import Client, fault, parameter

TABLE = "create table if not exists elements (key text, element bigint)"


class LogicalReplication(Client):
    read_modes = ("eventual",)
    convergence_timeout_s = 20
    startup_timeout_s = 120  # initdb takes a minute if several clusters start at once on two cores
    commit = parameter("on", choices=["off"], env="COMMIT")

    def open(self, host, port):
        return psycopg.connect(host=host, port=port, user="postgres", autocommit=True, connect_timeout=2)

    def connect(self):
        self.subscriber = None
        self.pool = self.open(self.host, self.port)

    def close(self):
        self.pool.close()
        if self.subscriber:
            self.subscriber.close()

    def query(self, *query):
        if not self.subscriber or self.subscriber.closed:
            self.subscriber = self.open(*self.resolve("subscriber", 5432))
        return self.subscriber.execute(*query)

    def setup_cluster(self):
        self.pool.execute(TABLE)
        self.query(TABLE)
        if not self.pool.execute("select from pg_publication").rowcount:
            self.pool.execute("create publication p for table elements")
        if not self.query("select from pg_subscription").rowcount:
            self.query("create subscription s connection 'host=publisher tcp_user_timeout=3000' publication p")

    def set_add(self, key, element):
        self.pool.execute("insert into elements values (%s, %s)", (key, element))

    def set_read(self, key):
        return [row[0] for row in self.query("select element from elements where key = %s", (key,))]

    @fault(effects=[])
    def checkpoint(self):
        self.pool.execute("checkpoint")
        self.query("checkpoint")
