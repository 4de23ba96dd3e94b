"""Compiles the functions of scalar_loops.py with numba."""

from __future__ import annotations

from raftstorm.checkers.jit import compiled
from raftstorm.checkers.transactions import scalar_loops

common_prefix = compiled(scalar_loops.common_prefix)
next_versions = compiled(scalar_loops.next_versions)
levels = compiled(scalar_loops.levels)
nearest = compiled(scalar_loops.nearest)
