"""Compiles the functions of loops.py with numba."""

from __future__ import annotations

from raftstorm.checkers.compiled import compiled
from raftstorm.checkers.transactions import loops

common_prefix = compiled(loops.common_prefix)
next_versions = compiled(loops.next_versions)
levels = compiled(loops.levels)
nearest = compiled(loops.nearest)
