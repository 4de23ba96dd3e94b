"""The node's sources, as files. The harness ships them and reads their catalogue of bugs; only the simulator imports
them. So an unchanged harness can test a changed node.
"""

from __future__ import annotations

import runpy
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness.errors import BadInput
from raftstorm.harness.system import Bug

_BUGS: Final = "bugs.py"


def bugs_of(root: Path) -> dict[str, Bug]:
    """The deliberate bugs of the node in this folder, by name. Raises BadInput."""
    path = root / _BUGS
    if not path.is_file():
        return {}
    try:
        # Runs the file by itself, as a module that is forgotten afterwards.
        catalogue = runpy.run_path(str(path), run_name="raftstorm_bugs")["BUGS"]
        return {str(name): _bug(str(name), bug) for name, bug in catalogue.items()}
    except Exception as error:
        raise BadInput(f"The catalogue of bugs {path} cannot be read: {type(error).__name__}: {error}.") from error


def _bug(name: str, described: Any) -> Bug:
    """The catalogue of another version's node may say less, or more. Raises msgspec.ValidationError."""
    told = {field: getattr(described, field) for field in Bug.__struct_fields__ if hasattr(described, field)}
    if "found_by" in told:
        told["found_by"] = dict(told["found_by"])
    return msgspec.convert({**told, "name": name}, Bug)
