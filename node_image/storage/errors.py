"""The error that recovery raises for corrupt data."""

from __future__ import annotations


class Corrupt(Exception):
    """Durable data is damaged or missing. The node must not start, since it could forget votes or acknowledged entries.
    `offset` is the first unreliable byte."""

    def __init__(self, file: str, offset: int, reason: str) -> None:
        super().__init__(f"{file} is damaged at byte {offset}: {reason}")
        self.file = file
        self.offset = offset
        self.reason = reason
