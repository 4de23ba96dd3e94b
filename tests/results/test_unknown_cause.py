"""A cause that is not known comes with the command that finds it."""

from pathlib import Path

import pytest

from raftstorm.results.model.run_data import RunData
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.views.report.page import page
from raftstorm.results.views.summary import summary
from tests.results.cause.story import story


@pytest.mark.parametrize(("fact", "is_printed"), [("not-known", True), ("reduced", False), ("fault", True)])
def test_the_shrink_command_is_printed(fact, is_printed):
    cause = {"rule": "", "text": "why", "claims": [{"text": "why", "fact": fact}], "anomalies": [0]}
    verdict = {"verdict": "invalid", "run": "runs/a", "anomalies": [{"kind": "odd", "text": "it"}], "cause": cause}
    assert ("Shrink: raftstorm shrink runs/a" in summary(decode_verdict(verdict), Path("report.html"))) == is_printed
    html = page(RunData("a", story([]), decode_verdict(verdict), [], replay_command="raftstorm replay runs/a"))
    assert ("raftstorm shrink runs/a" in html) == is_printed
