"""Everything needed to write a Raft scenario in a client file. See `raftstorm docs raft`."""

from raftstorm.harness.scenarios.observer import NotReached
from raftstorm.harness.scenarios.scenario import Witness
from raftstorm.harness.scenarios.user_scenarios import UserStage as Stage
from raftstorm.harness.scenarios.user_scenarios import user_scenario as scenario

__all__ = ["NotReached", "Stage", "Witness", "scenario"]
