"""Programs that speak the protocol of Maelstrom (docs/reference/built-in-systems.md)."""

from raftstorm.harness.systems.maelstrom.system import SYSTEM

__all__ = ["SYSTEM"]
