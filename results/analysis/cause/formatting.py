"""Formats times, operations and lists for the sentence of a cause."""

from __future__ import annotations

from raftstorm.checkers.cluster.fault_intervals import Moment
from raftstorm.checkers.cluster.node_timelines import LEADER, Leadership, NodeState
from raftstorm.checkers.formatting.operation_text import is_delete
from raftstorm.checkers.history import Operation
from raftstorm.results.storage.claims import Claim
from raftstorm.results.storage.untrusted_values import plain, show


def format_duration(nanoseconds: int) -> str:
    """Formats a duration as "60 ms" or "1.2 s"."""
    if nanoseconds < 1_000_000_000:
        return f"{max(1, round(nanoseconds / 1e6))} ms"
    return f"{nanoseconds / 1e9:.1f} s"


def format_delay(moment: Moment, time: int) -> str:
    """Formats how long before or after a time something happened, as "60 ms" or "at most 1.2 s"."""
    if moment.is_precise:
        return format_duration(abs(moment.latest - time))
    return f"at most {format_duration(max(moment.latest - time, time - moment.earliest))}"


def format_time(nanoseconds: int, decimals: int = 1) -> str:
    """Formats a time in the run as "58.1 s"."""
    return f"{nanoseconds / 1e9:.{decimals}f} s"


def describe_operation(operation: Operation) -> str:
    """Returns a label such as "write 51 of r8" or "compare-and-set 3→4 of r8"."""
    value = operation.invoke.value
    if operation.f == "cas" and isinstance(value, list) and len(value) == 2:
        what = f"compare-and-set {show(value[0])}→{show(value[1])}"
    elif is_delete(operation):
        what = "delete"
    else:
        what = plain(operation.f) + ("" if value is None else f" {show(value)}")
    return what if operation.key is None else f"{what} of {plain(operation.key)}"


def operation_claim(text: str, operation: Operation, fact: str = "operation") -> Claim:
    begin, end = operation.span_ns
    return Claim(
        text=text, fact=fact, time=begin, until=end, operation=operation.invoked, key=operation.key, node=operation.node
    )


def trace_claim(text: str, state: NodeState) -> Claim:
    return Claim(
        text=text,
        fact="leader" if state.role == LEADER else "",
        time=state.time,
        node=state.node,
        trace_line=state.line,
    )


def leader_claim(text: str, leadership: Leadership, during: Operation) -> Claim:
    return Claim(text=text, fact="leader", node=leadership.node, time=during.invoke.time, until=during.done_ns)
