"""Errors raised by the run store."""

from __future__ import annotations

from raftstorm.errors import RaftstormError


class StoreError(RaftstormError):
    """A run directory cannot be created, found or read. The message is one sentence."""


class TooNew(StoreError):
    """A run directory was written in a newer format than this version supports."""
