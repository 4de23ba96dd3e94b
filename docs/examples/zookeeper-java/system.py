"""ZooKeeper through its Java client, in Main.java."""

from raftstorm.client import ProgramClient


class ZooKeeper(ProgramClient):
    service = "client"
    client_ports = (2181,)
    operations = ("read", "write", "cas", "status")
