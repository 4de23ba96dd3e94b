"""The temporary directory of a killed command is removed by the next one."""

import tempfile

from raftstorm.harness.backends import scratch
from raftstorm.harness.backends.scratch import scratch_directory


def test_only_a_directory_whose_owner_has_ended_is_removed(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    without_owner = tmp_path / "raftstorm-scratch-new"
    without_owner.mkdir()
    with scratch_directory() as first:
        with scratch_directory():
            assert first.exists()
        monkeypatch.setattr(scratch, "alive", lambda _: False)
        with scratch_directory():
            assert not first.exists()
    assert [*tmp_path.iterdir()] == [without_owner]
