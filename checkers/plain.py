"""An earlier home of the column types."""

from raftstorm.checkers.lines import Values

__all__ = ["Values"]
