"""Everything needed to write a Raft scenario in a client file. See `raftstorm docs raft`."""

from raftstorm.checkers.raft.records import Poll
from raftstorm.harness.scenarios.faults import Fault
from raftstorm.harness.scenarios.not_reached import LostRace, NotReached, Suspicious, Unsupported
from raftstorm.harness.scenarios.requests import Request
from raftstorm.harness.scenarios.scenario import Witness, scenario
from raftstorm.harness.scenarios.stage import Stage, names

__all__ = [
    "Fault",
    "LostRace",
    "NotReached",
    "Poll",
    "Request",
    "Stage",
    "Suspicious",
    "Unsupported",
    "Witness",
    "names",
    "scenario",
]
