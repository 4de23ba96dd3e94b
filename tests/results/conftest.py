from unittest.mock import patch

import pytest

from raftstorm.results.analysis.cause import hypotheses


@pytest.fixture(autouse=True, scope="package")
def _enough_time_for_hypotheses():
    """The analysis gives up after a few seconds, which would make its result depend on the machine's speed."""
    with patch.object(hypotheses, "TIME_LIMIT_S", 60.0):
        yield
