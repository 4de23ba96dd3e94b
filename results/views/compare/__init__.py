"""Compares two runs. The result is a list of sections with rows, which both the terminal and the web page display."""

from raftstorm.results.views.compare.rows import Row
from raftstorm.results.views.compare.sections import ComparedRun, Section, compare, load_compared_run

__all__ = ["ComparedRun", "Row", "Section", "compare", "load_compared_run"]
