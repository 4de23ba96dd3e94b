"""Compares two runs. The result is a list of sections with rows, which both the terminal and the web page display."""

from raftstorm.results.compare.compared_run import ComparedRun, load_compared_run
from raftstorm.results.compare.rows import Row
from raftstorm.results.compare.sections import Section, compare

__all__ = ["ComparedRun", "Row", "Section", "compare", "load_compared_run"]
