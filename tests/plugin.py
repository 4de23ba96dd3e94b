"""A package of somebody's, as if it was installed: the code of a page of the manual, with its entry point."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

import pytest

from tests.paths import manual_page


def install_from(page: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The page's first block of Python becomes the module that its first block of TOML names."""
    text = (manual_page(page)).read_text("utf-8")
    code, points = (re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)[0] for language in ("python", "toml"))
    ((group, names),) = tomllib.loads(points)["project"]["entry-points"].items()
    ((name, where),) = names.items()
    module = where.partition(":")[0]
    path = folder / (module.replace(".", "/") + ".py")
    path.parent.mkdir(parents=True)
    path.write_text(code)
    facts = folder / f"{module.partition('.')[0]}-1.dist-info"
    facts.mkdir()
    (facts / "METADATA").write_text("Metadata-Version: 2.1\nName: my-package\nVersion: 1\n")
    (facts / "entry_points.txt").write_text(f"[{group}]\n{name} = {where}\n")
    monkeypatch.syspath_prepend(str(folder))
