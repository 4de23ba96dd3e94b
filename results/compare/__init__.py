"""Two runs beside each other, as rows that a terminal and a page can show.

side.py     what is compared of a run, read from its folder
rows.py     a row, and how much two figures differ
parts.py    the parts of a comparison: pure functions from two sides to rows
aligned.py  which fault of one run corresponds to which of the other
course.py   what a run was like over time, for a timeline of both
"""

from raftstorm.results.compare.compared_run import Side, read_side
from raftstorm.results.compare.rows import Row
from raftstorm.results.compare.sections import Part, compare

__all__ = ["Part", "Row", "Side", "compare", "read_side"]
