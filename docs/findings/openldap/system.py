"""OpenLDAP through ldap3. Each element of a set is an entry of its own, so that no two writes conflict."""

from contextlib import suppress

from ldap3 import NONE, Connection, Server
from ldap3.core.exceptions import LDAPEntryAlreadyExistsResult

from raftstorm.client import Client, parameter


class OpenLDAP(Client):
    read_modes = ("eventual",)
    convergence_timeout_s = 20
    system_version = "2.6.14"
    checkpoint = parameter(100, safe=(20, 1), env="CHECKPOINT")
    sync = parameter("yes", choices=["no"], env="SYNC")

    def connect(self):
        server = Server(self.host, self.port, get_info=NONE)
        self.ldap = Connection(server, "cn=admin,o=test", "secret", auto_bind=True, raise_exceptions=True)

    def close(self):
        self.ldap.unbind()

    def setup_cluster(self):
        with suppress(LDAPEntryAlreadyExistsResult):
            self.ldap.add("o=test", "organization")

    def set_add(self, key, element):
        self.ldap.add(f"cn={key}.{element},o=test", "device", {"ou": key})

    def set_read(self, key):
        self.ldap.search("o=test", f"(ou={key})")
        if self.ldap.result["result"]:  # ldap3 raises no exception for a partial result
            raise ConnectionError(self.ldap.result["description"])
        return [int(entry["dn"].removesuffix(",o=test").rpartition(".")[2]) for entry in self.ldap.response]
