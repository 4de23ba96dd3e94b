"""Packs a program of this package into a zip application, for nodes that do not have raftstorm installed."""

from __future__ import annotations

import io
from functools import cache
from pathlib import Path
from typing import Final
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

_HERE: Final = Path(__file__).parent
_FOLDER: Final = "raftstorm/harness/on_nodes"
_MAIN: Final = "import runpy\nrunpy.run_module('raftstorm.harness.on_nodes.{name}', run_name='__main__')\n"


@cache
def archive(name: str) -> bytes:
    """Returns a reproducible zip application of the named subpackage and the shared modules."""
    shared = [path for path in _HERE.glob("*.py") if path != Path(__file__)]
    own = (_HERE / name).glob("*.py")
    files = {f"{_FOLDER}/{path.relative_to(_HERE)}": path.read_text("utf-8") for path in (*shared, *own)}
    files |= {"raftstorm/__init__.py": "", "raftstorm/harness/__init__.py": "", "__main__.py": _MAIN.format(name=name)}
    packed = io.BytesIO()
    with ZipFile(packed, "w", ZIP_DEFLATED) as zipped:
        for path, text in sorted(files.items()):
            zipped.writestr(ZipInfo(path), text, ZIP_DEFLATED)
    return packed.getvalue()
