"""The verbs of scenarios, for ours and for those of users alike.

What differs between servers, and what must be retried, belongs here, so that a scenario reads as a plain story. The
verbs check their arguments, because a mistake in a scenario must be reported with its line, and never as a finding.

Three facts about real clusters shape them:

- A fault takes up to half a second to verify, in which a leader may step down. So some verbs can begin without waiting.
- A cut only delays what TCP carries. A message is lost only if its receiver restarts.
- No request makes a node campaign, and its timer is random. But messages wait for a paused node, and a paused node
  begins no election. So voters are paused while a candidate asks, and wake up to its request.

Each module adds the verbs of one topic, and uses only those before it:

    base, waiting, network, machines, clients, commits, elections, snapshots, and then steps and members
"""

from raftstorm.harness.scenarios.stage.base import names
from raftstorm.harness.scenarios.stage.members import MemberVerbs
from raftstorm.harness.scenarios.stage.steps import StepVerbs

__all__ = ["Stage", "names"]


class Stage(StepVerbs, MemberVerbs):
    """Steers a Raft cluster. A verb that waits raises NotReached if it waits in vain. Times are in nanoseconds."""
