"""Patroni in strict synchronous mode, which promises that no acknowledged commit is lost."""

import json
from contextlib import contextmanager

from raftstorm.client import fault, parameter
from raftstorm.clients.postgres import Postgres


class Patroni(Postgres):
    synchronous_mode = parameter("quorum", choices=["on", "off"])
    check_timeline = parameter(False)
    reads_wait = parameter(True)
    workloads = ("set", "append")
    excluded_forms = ("tid-range",)  # a bug of PostgreSQL, and not of Patroni

    def setup_cluster(self):
        super().setup_cluster()
        self.configure(synchronous_mode=self.synchronous_mode, check_timeline=self.check_timeline)
        if self.synchronous_mode != "off" and not any("Standby" in member["Role"] for member in self.list_members()):
            raise TimeoutError("no standby is synchronous yet")

    @contextmanager
    def transaction(self, mode="linearizable"):
        with super().transaction(mode):
            yield
            # A read waits for a standby too, since a restarted primary also shows commits that no standby has.
            if self.reads_wait and mode == "linearizable":
                self.execute("select pg_logical_emit_message(true, '', '')")

    @fault(effects=[], target=["leader", "one"])
    def crash_postgres(self):
        """Patroni keeps running, so it fails over without waiting for the leader's lock to expire."""
        self.run_command("pg_ctl stop --mode immediate --pgdata /data/postgresql")

    @fault(effects=[], target="leader", timeout=30)
    def switchover(self):
        standby = next((member for member in self.list_members() if "Standby" in member["Role"]), None)
        return bool(standby) and "Successfully" in self.patronictl(
            "switchover", "--force", "--candidate", standby["Member"]
        )

    @fault(effects=[], target="leader")
    def bulk_load(self):
        """Writes a few megabytes of WAL, and changes nothing."""
        with self.db.transaction(force_rollback=True):
            self.db.execute(f"insert into {self.schema}.members select 'bulk', generate_series(1, 30000)")

    @fault(effects=[], timeout=30)
    def require_two_standbys(self):
        self.configure(synchronous_node_count=2)

    @require_two_standbys.undo
    def require_one_standby(self):
        self.configure(synchronous_node_count=1)

    def configure(self, **settings):
        self.patronictl("edit-config", "--force", "--quiet", *(f"--set={k}={v}" for k, v in settings.items()))

    def list_members(self):
        return json.loads(self.patronictl("list", "--format", "json"))

    def patronictl(self, *arguments):
        return self.run_command(["patronictl", *arguments])
