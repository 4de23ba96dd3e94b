"""A searchable SQLite cache over the run directories.

    entry.py     extracts the indexed fields from a run directory
    update.py    detects new, changed and removed runs
    query.py     filters and text search
    bugs.py      the bugs of all runs and nights
    database.py  schema, locking and recovery

The index can be deleted at any time. It is rebuilt if it is missing, damaged or written by another version.

    with Index(Path("results/runs")) as index:
        index.update()
        index.runs(Filters(verdict="invalid", text="read 41"))
"""

from raftstorm.results.index.entry import Entry
from raftstorm.results.index.index import Index
from raftstorm.results.index.query import Filters

__all__ = ["Entry", "Filters", "Index"]
