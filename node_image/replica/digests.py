"""Short digests of the state, which must be equal on nodes that have applied the same entries.

They depend only on content: not on the insertion order of keys, set elements, sessions or object members, nor on
whether the state came from a snapshot. Expiry times are excluded, since each node measures them on its own clock.
"""

from __future__ import annotations

import json
from hashlib import blake2b
from typing import Any, Final

from .data_types import Set
from .kv_state import State
from .session import Sessions

_DIGEST_BYTES: Final = 8
_encode: Final = json.JSONEncoder(sort_keys=True, separators=(",", ":")).encode


def digests(state: State, sessions: Sessions) -> dict[str, str]:
    """Returns a hex digest of each part of the state. This takes about three times as long as a snapshot."""
    values, objects, leases = state.dump()
    for kept in objects.values():
        if kept[0] == Set.kind:
            kept[1].sort(key=lambda element: (isinstance(element, str), element))
    parts = {
        "values": values,
        "objects": objects,
        "times-to-live": leases,
        "sessions": {name: kept for name, *kept in sessions.dump()},
    }
    return {name: _digest(part) for name, part in parts.items()}


def _digest(part: Any) -> str:
    return blake2b(_encode(part).encode(), digest_size=_DIGEST_BYTES).hexdigest()
