"""Vault with integrated storage through hvac: one versioned secret per key."""

import hvac
from hvac.exceptions import InvalidPath, InvalidRequest

from raftstorm.client import Client

TOKEN = "test-token"
SECRETS = {}
"""The unseal key and the root token. Vault returns them once, and every node needs the key."""


def raise_on_redirect(response, **_):
    """A standby also redirects when it has forwarded a request and lost the response, so a write may have happened."""
    if response.is_redirect:
        raise ConnectionError("redirected")


class Vault(Client):
    def connect(self):
        self.vault = self.open(TOKEN, self.timeout)
        self.kv = self.vault.secrets.kv.v2
        if self.vault.sys.is_sealed():
            raise ConnectionError("sealed")

    def close(self):
        self.vault.adapter.close()

    def read(self, key):
        return self.value_and_version(key)[0]

    def write(self, key, value):
        self.kv.create_or_update_secret(key, {"v": value})

    def cas(self, key, expected, new):
        value, version = self.value_and_version(key)
        if value != expected:
            return False
        try:
            self.kv.create_or_update_secret(key, {"v": new}, cas=version)
        except InvalidRequest as error:
            if "did not match" not in str(error):
                raise
            return False
        return True

    def status(self):
        return "leader" if self.vault.sys.read_leader_status()["is_self"] else "follower"

    def setup_cluster(self):
        admin = self.open(None, 30).sys
        if not admin.is_initialized():
            SECRETS.update(admin.initialize(secret_shares=1, secret_threshold=1))
        self.after_start()
        root = self.open(SECRETS["root_token"], 30)
        if "secret/" not in root.sys.list_mounted_secrets_engines():
            root.sys.enable_secrets_engine("kv-v2", path="secret")
        # A node that joins has no vote for ten seconds by default, so there would be no failover.
        root.write_data("sys/storage/raft/autopilot/configuration", data={"server_stabilization_time": "1s"})
        root.auth.token.create(id=TOKEN)

    def after_start(self):
        # Repeating the key while a node joins triggers a bug (`raftstorm docs vault`). To avoid it, send it only once.
        vault = self.open(None, 30)
        if vault.sys.is_sealed() and vault.sys.submit_unseal_key(SECRETS["keys"][0])["sealed"]:
            raise ConnectionError("still sealed")

    def open(self, token, timeout):
        vault = hvac.Client(f"http://{self.host}:{self.port}", token=token, timeout=timeout, allow_redirects=False)
        vault.adapter.session.hooks["response"].append(raise_on_redirect)
        return vault

    def value_and_version(self, key):
        try:
            secret = self.kv.read_secret_version(key, raise_on_deleted_version=True)["data"]
        except InvalidPath as error:
            if error.errors:  # "no handler for route", which does not mean that the key is unset
                raise
            return None, 0
        return secret["data"]["v"], secret["metadata"]["version"]
