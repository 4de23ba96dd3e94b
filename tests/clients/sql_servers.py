"""Debian's PostgreSQL and MariaDB as local nodes, without durability."""

import atexit
import os
import shutil
from glob import glob
from tempfile import mkdtemp

from raftstorm.client import ClientSystem, start_server

POSTGRES = max(glob("/usr/lib/postgresql/*/bin/initdb"), default="").removesuffix("/initdb")
MARIADB = shutil.which("mariadbd", path="/usr/sbin:/usr/bin")


class PostgresServer(ClientSystem):
    async def start(self, node):
        # PostgreSQL refuses to run as root, and another user cannot enter the run's directory.
        os.chmod(parent := mkdtemp(dir="/tmp"), 0o777)
        atexit.register(shutil.rmtree, parent)
        script = f"""cd /; data={parent}/data
        {POSTGRES}/initdb -N -E UTF8 -U postgres -A trust $data > /dev/null
        echo 'create user guest' | {POSTGRES}/postgres --single -F -D $data postgres > /dev/null
        exec {POSTGRES}/postgres -F -D $data -k '' -h {node.layout.listen} -p {node.layout.client_port}"""
        as_nobody = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"] if os.getuid() == 0 else []
        return await start_server(node, [*as_nobody, "sh", "-c", script])


class MariaDBServer(ClientSystem):
    async def start(self, node):
        layout = node.layout
        options = f"--datadir={layout.data} --bind-address={layout.listen} --port={layout.client_port} --socket=socket"
        options += " --skip-grant-tables --innodb-flush-log-at-trx-commit=0 --innodb-log-file-size=8M --pid-file=pid"
        return await start_server(node, [MARIADB, "--no-defaults", "--user=root", *options.split()])
