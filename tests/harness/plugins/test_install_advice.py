"""A client whose library is missing gets the command that suits the way raftstorm was installed."""

import sys

import pytest

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.install_advice import missing_library_advice


@pytest.mark.parametrize(
    ("file", "text", "command"),
    [
        ("pyvenv.cfg", "home = /usr/bin\n", "'/my tools/python' -m pip install"),
        ("pyvenv.cfg", "home = /usr/bin\nuv = 0.9\n", "uv pip install --python '/my tools/python'"),
        ("pipx_metadata.json", "{}", "pipx inject raftstorm"),
    ],
)
def test_the_command_installs_into_our_environment(tmp_path, monkeypatch, file, text, command):
    (prefix := tmp_path / "raftstorm").mkdir()
    (prefix / file).write_text(text)
    (tmp_path / "system.py").write_text("import absent_library.client")
    monkeypatch.setattr(sys, "prefix", str(prefix))
    monkeypatch.setattr(sys, "executable", "/my tools/python")
    with pytest.raises(BadInput, match=f"own environment with `{command} absent_library`"):
        plugins.load("system", str(tmp_path / "system.py"))


def test_a_missing_part_of_an_installed_library_gets_no_advice():
    assert missing_library_advice(ModuleNotFoundError(name="json.absent")) == ""
