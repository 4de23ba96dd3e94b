import pytest

from tests.harness.scenarios.virtual_textbook import use_textbook_backend
from tests.virtual_time import use_virtual_time


@pytest.fixture
def textbook(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    use_virtual_time(monkeypatch)
    use_textbook_backend(monkeypatch)
