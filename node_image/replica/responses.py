"""Builds responses to clients, without the request `id` (docs/internals/client-protocol.md).

A failure with `definite: true` guarantees that the request has had no effect and never will.
"""

from __future__ import annotations

from typing import Any, Final

from .session import Result

Response = dict[str, Any]

_INDEFINITE_RESULTS: Final = frozenset({"stale-sequence"})


def error_response(error: str, *, definite: bool, leader: str | None = None, detail: str | None = None) -> Response:
    response: Response = {"ok": False, "error": error, "definite": definite, "leader": leader}
    if detail is not None:
        response["detail"] = detail
    return response


def command_response(result: Result) -> Response:
    if result.error is not None:
        return error_response(result.error, definite=result.error not in _INDEFINITE_RESULTS)
    if result.fields is None:
        return {"ok": True, "index": result.log_index}
    return {"ok": True, "index": result.log_index, **result.fields}


def read_response(value: Any, applied: int) -> Response:
    """Builds the response to a read. `applied` is the responding node's applied index."""
    return {"ok": True, "value": value, "index": applied}


def state_response(digests: dict[str, str], applied: int) -> Response:
    """Builds the response to a state request. `digests` describes the state as of index `applied`."""
    return {"ok": True, "index": applied, "digests": digests}
