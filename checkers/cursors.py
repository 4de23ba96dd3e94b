"""An earlier home of the column types."""

from raftstorm.checkers.lines import Column, Mask

__all__ = ["Column", "Mask"]
