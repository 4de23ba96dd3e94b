"""Encodes requests for the control socket. Avoids asyncio so that `raftstorm do` starts quickly."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from raftstorm.harness.errors import BadInput

MAX_REQUEST_BYTES: Final = 64 * 1024


def encode_request(number: int, words: Sequence[str]) -> bytes:
    """Encodes a command as one line. Raises BadInput if the server would refuse it."""
    try:
        line = msgspec.json.encode({"id": number, "do": list(words)}) + b"\n"
    except UnicodeEncodeError as error:
        raise BadInput("The command is not valid UTF-8.") from error
    if len(line) > MAX_REQUEST_BYTES:
        raise BadInput(f"The command exceeds {MAX_REQUEST_BYTES // 1024} KiB.")
    return line
