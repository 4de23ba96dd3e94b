"""Backends that run real nodes: Docker containers, SSH hosts and local processes."""

from raftstorm.harness.node import Control as Control
from raftstorm.harness.node import Finished as Finished
from raftstorm.harness.node import Node as Node
from raftstorm.harness.node.capabilities import IN_FORCE as IN_FORCE
from raftstorm.harness.node.capabilities import Capabilities as Capabilities
from raftstorm.harness.node.capabilities import Clocks as Clocks
from raftstorm.harness.node.capabilities import DiskFailure as DiskFailure
from raftstorm.harness.node.capabilities import Disks as Disks
from raftstorm.harness.node.capabilities import Evidence as Evidence
from raftstorm.harness.node.capabilities import Harm as Harm
from raftstorm.harness.node.capabilities import Limits as Limits
from raftstorm.harness.node.capabilities import Link as Link
from raftstorm.harness.node.capabilities import Membership as Membership
from raftstorm.harness.node.capabilities import Network as Network
from raftstorm.harness.node.capabilities import Packets as Packets
from raftstorm.harness.node.capabilities import Power as Power
from raftstorm.harness.node.capabilities import Processes as Processes
from raftstorm.harness.node.capabilities import Replacements as Replacements
from raftstorm.harness.node.capabilities import Resets as Resets
from raftstorm.harness.node.capabilities import Shell as Shell
from raftstorm.harness.node.capabilities import Stored as Stored
from raftstorm.harness.on_nodes.hindrance import Hindrance as Hindrance
