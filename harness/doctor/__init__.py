"""`raftstorm doctor --system`: start a cluster, then try each operation and each fault once."""

from typing import NamedTuple


class Check(NamedTuple):
    """The result of trying one thing. `ok` is None if it was skipped; `hint` says how to fix a failure."""

    item: str
    ok: bool | None
    found: str
    hint: str = ""
    unsupported_fault: str = ""
    is_warning: bool = False
