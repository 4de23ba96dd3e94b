"""Applies the offset checks to the histories of Maelstrom's kafka workload.

A poll there covers several logs and does not record where it began. It continues from the process's previous poll,
unless an assignment or a failed poll has moved the consumer since. Commits are not recorded.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

from raftstorm.checkers.checker import ModelMismatch
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.invariants.findings import Findings
from raftstorm.checkers.invariants.log_offsets import Log, LogOffsets
from raftstorm.checkers.operations.canonical_json import are_offset_records


@dataclass(frozen=True)
class KafkaFromFile(LogOffsets):
    max_unseen_share: float = 0.05
    """Maelstrom does not require polls to be recent, and its final ones often miss the last few messages."""

    def logs(self, history: History, findings: Findings) -> Iterator[Log]:
        logs: dict[str, Log] = {}
        positions: dict[int, dict[str, int]] = defaultdict(dict)

        def log(key: str) -> Log:
            if key not in logs:
                logs[key] = Log(key, findings)
            return logs[key]

        for op in history.operations:
            match op.f, op.outcome is EventType.OK, op.value:
                case "send", True, [["send", key, [int(offset), message]]]:
                    log(str(key)).add_send(op, message, offset)
                case "send", False, [["send", key, message]]:
                    log(str(key)).add_send(op, message, None)
                case "poll", True, [["poll", dict(polled)]] if all(map(are_offset_records, polled.values())):
                    for key, records in polled.items():
                        log(key).add_poll(op, positions[op.process].get(key), records)
                        if records:
                            positions[op.process][key] = records[-1][0] + 1
                case ("assign" | "crash", _, _) | ("poll", _, [["poll"] | ["poll", None]]):
                    positions[op.process].clear()
                case _:
                    expected = "[[:send key [offset message]]] or [[:poll {key [[offset message] ...]}]]"
                    raise ModelMismatch(op.invoked, f"the result must be {expected}; transactions are not supported")
        return iter(logs.values())
