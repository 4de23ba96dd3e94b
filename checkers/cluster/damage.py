"""Which nodes a fault that damages files has damaged, by its own record and not by its plan."""

from __future__ import annotations

from raftstorm.checkers.cluster.fault_intervals import FaultInterval, evidence_with
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.faults.outcomes import Done


def damaged_targets(fault: FaultInterval) -> set[str]:
    """Returns the targets whose files may have been changed. A user's fault has no record, so all of its count."""
    if Effect.DAMAGES_FILES not in fault.effects or not fault.in_force:
        return set()
    deviation = fault.deviation
    spared = (
        {node for node, done in deviation.done.items() if done in (Done.NOTHING, Done.KILL)} if deviation else set()
    )
    return set(fault.names("targets")) - spared


def restored_targets(fault: FaultInterval) -> set[str]:
    """Returns the targets whose server refused to start on the damaged file, which the healing then restored."""
    repairs = [evidence_with(event, "repaired") for event in fault.recorded]
    repaired = {node for by_node in repairs for node, evidence in by_node.items() if evidence["repaired"]}
    return {node for node in repaired if fault.evidence_on(node).get("starts") is False}
