"""Log indexes in columns, also those that do not fit into 64 bits."""

import pytest

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import pair
from raftstorm.checkers.operations.operation_columns import Operations
from raftstorm.checkers.sequential.by_index import find_index_anomalies


def writes(indexes):
    events = []
    for value, log_index in enumerate(indexes):
        fields = {"time": 0, "process": 0, "f": "write", "key": "x", "value": value}
        events.append(Event(index=len(events), type=EventType.INVOKE, **fields))
        events.append(Event(index=len(events), type=EventType.OK, log_index=log_index, **fields))
    return events


@pytest.mark.parametrize(
    ("indexes", "kinds"),
    [
        ([None], []),
        ([-1, 0, None, 2**62], []),
        ([2**70, 2**70 + 1], []),
        ([2**70 + 1, 2**70], ["write-order"]),
        ([3, 3], ["shared-index", "write-order"]),
    ],
)
def test_columns_hold_any_index(indexes, kinds):
    events = writes(indexes)
    for table in (Operations.paired(events), Operations.of([*pair(events)])):
        assert table.log_indexes() == indexes
        assert [anomaly.kind for anomaly in find_index_anomalies(table, replay=True)] == kinds
