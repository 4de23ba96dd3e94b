"""A condition refutes a commit only if its key is known to have no value."""

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.transactions import ListAppend, RwRegister


@pytest.mark.parametrize(("checker", "write"), [(ListAppend(), "append"), (RwRegister(), "w")])
@pytest.mark.parametrize(("key", "anomalies"), [("stock", []), ("append-never", ["ignored-condition"])])
def test_another_key_may_have_had_a_value_before_the_history(checker, write, key, anomalies):
    steps = [["at-least", key, 1], [write, "orders", 1]]
    events = [
        Event(index=index, time=index, process=0, type=kind, f="txn", value=steps)
        for index, kind in enumerate((EventType.INVOKE, EventType.OK))
    ]
    result = checker.check(Recording(History(events)), Budget())
    assert [each.kind for each in result.anomalies] == anomalies
    assert result.details["proven"] == bool(anomalies)
