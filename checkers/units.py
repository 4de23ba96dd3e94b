"""Units of measurement."""

from typing import Final

NS: Final = 1_000_000_000
"""The nanoseconds in a second."""
