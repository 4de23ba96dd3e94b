"""Two commands may find the same crashed run at once."""

import os

from raftstorm.harness.backends.local import run_directories


def test_a_file_that_another_command_has_removed_is_no_error(tmp_path, monkeypatch):
    folder = tmp_path / "run"
    folder.mkdir()
    for name in ("owner", "state"):
        (folder / name).touch()
    unlink = os.unlink

    def unlink_after_the_other(*arguments, **keywords):
        unlink(*arguments, **keywords)
        unlink(*arguments, **keywords)

    with monkeypatch.context() as patch:
        patch.setattr(os, "unlink", unlink_after_the_other)
        assert run_directories.remove(folder) == []
    assert not folder.exists()
