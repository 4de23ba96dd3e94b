"""Everything needed to write a client for your own system. See `raftstorm docs test-your-system`."""

from raftstorm.harness.node import Node
from raftstorm.harness.shell.server import start_server
from raftstorm.harness.system import Answer, Definite, Indefinite, Refused, Status
from raftstorm.harness.systems.custom.client import Client
from raftstorm.harness.systems.custom.system import ClientSystem

__all__ = ["Answer", "Client", "ClientSystem", "Definite", "Indefinite", "Node", "Refused", "Status", "start_server"]
