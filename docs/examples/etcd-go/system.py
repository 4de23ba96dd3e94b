"""etcd through its Go client, in main.go."""

from raftstorm.client import ProgramClient


class Etcd(ProgramClient):
    service = "client"
    client_ports = (2379,)
    operations = ("read", "write", "cas", "status")
