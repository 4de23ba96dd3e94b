"""Everything needed to write a client for your own system. See `raftstorm docs test-your-system`."""

from raftstorm.checkers.limits import Limit
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.method_fault import fault
from raftstorm.harness.plugins.declarations import parameter
from raftstorm.harness.plugins.forms import Forms, Unsupported
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Definite, Indefinite, NotLeader, Program, Refused, Response, Status
from raftstorm.harness.shell.server import start_server
from raftstorm.harness.systems.custom.client import Client, CommandFailed
from raftstorm.harness.systems.custom.program_client import ProgramClient
from raftstorm.harness.systems.custom.service import ServiceSystem
from raftstorm.harness.systems.custom.session import Denied
from raftstorm.harness.systems.custom.system import ClientSystem
from raftstorm.results.analysis.transcript import Standalone
from raftstorm.workloads.custom import check, operation
from raftstorm.workloads.node_workload import NodeWorkload

__all__ = [
    "BadInput",
    "Client",
    "ClientSystem",
    "CommandFailed",
    "Definite",
    "Denied",
    "Forms",
    "Indefinite",
    "Limit",
    "Node",
    "NodeWorkload",
    "NotLeader",
    "Program",
    "ProgramClient",
    "Refused",
    "Response",
    "ServiceSystem",
    "Standalone",
    "Status",
    "Unsupported",
    "check",
    "fault",
    "operation",
    "parameter",
    "start_server",
]
