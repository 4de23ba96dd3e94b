"""Installs an example from the manual as a plug-in package with an entry point."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

import pytest

from tests.paths import manual_section


def install_from(heading: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Writes the example in a section of the guide to the module that its TOML block names."""
    text = manual_section("plug-ins.md", heading)
    code, points = (re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)[0] for language in ("python", "toml"))
    ((group, names),) = tomllib.loads(points)["project"]["entry-points"].items()
    ((name, target),) = names.items()
    install(code, group, name, target, folder, monkeypatch)


def install(code: str, group: str, name: str, target: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Writes the code to the module of an entry point's target, and registers that entry point."""
    module = target.partition(":")[0]
    path = folder / (module.replace(".", "/") + ".py")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(code)
    metadata = folder / f"{module.partition('.')[0]}-1.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text("Metadata-Version: 2.1\nName: my-package\nVersion: 1\n")
    (metadata / "entry_points.txt").write_text(f"[{group}]\n{name} = {target}\n")
    monkeypatch.syspath_prepend(str(folder))
