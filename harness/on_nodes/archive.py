"""Packs modules of this package for nodes, which do not have raftstorm installed."""

from __future__ import annotations

import io
import json
import marshal
from functools import cache
from importlib.util import MAGIC_NUMBER
from pathlib import Path
from types import ModuleType
from typing import Final
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

_HERE: Final = Path(__file__).parent
_FOLDER: Final = "raftstorm/harness/on_nodes"
_UNCHECKED_HASH: Final = b"\x01" + bytes(11)
"""The rest of the header of a .pyc file that is not compared with its source (PEP 552)."""
_MAIN: Final = "import runpy\nrunpy.run_module('raftstorm.harness.on_nodes.{name}', run_name='__main__')\n"


@cache
def archive(name: str) -> bytes:
    """Returns a reproducible zip application of the named subpackage and the shared modules."""
    shared = [path for path in _HERE.glob("*.py") if path != Path(__file__)]
    program = (_HERE / name).glob("*.py")
    files = {f"{_FOLDER}/{path.relative_to(_HERE)}": path.read_text("utf-8") for path in (*shared, *program)}
    files |= {"raftstorm/__init__.py": "", "raftstorm/harness/__init__.py": "", "__main__.py": _MAIN.format(name=name)}
    packed = io.BytesIO()
    with ZipFile(packed, "w", ZIP_DEFLATED) as zipped:
        for path, text in sorted(files.items()):
            zipped.writestr(ZipInfo(path), text, ZIP_DEFLATED)
            if path.startswith(f"{_FOLDER}/{name}/"):
                zipped.writestr(ZipInfo(f"{path}c"), _bytecode(path, text), ZIP_DEFLATED)
    return packed.getvalue()


@cache
def module_sources() -> bytes:
    """Returns the line with which the agent's input begins."""
    sources = {"raftstorm": "", "raftstorm.harness": ""}
    for path in _HERE.rglob("*.py"):
        name = ".".join((*_FOLDER.split("/"), *path.relative_to(_HERE).with_suffix("").parts))
        sources[name.removesuffix(".__init__")] = path.read_text("utf-8")
    return json.dumps(sources).encode() + b"\n"


@cache
def script(main: ModuleType, *imported: ModuleType) -> str:
    """Returns a program for `python -c` that runs a module, and includes the modules that it imports names from."""
    lines = ["import sys"]
    for module in imported:
        lines.append(f"module = sys.modules[{module.__name__!r}] = type(sys)({module.__name__!r})")
        lines.append(f"exec({Path(str(module.__file__)).read_text('utf-8')!r}, vars(module))")
    return "\n".join([*lines, f"exec({Path(str(main.__file__)).read_text('utf-8')!r})"])


def _bytecode(path: str, text: str) -> bytes:
    """Returns the content of a .pyc file, because compiling would take most of a short program's time.

    A node with another Python version ignores it, and uses the source."""
    return MAGIC_NUMBER + _UNCHECKED_HASH + marshal.dumps(compile(text, path, "exec", dont_inherit=True))
