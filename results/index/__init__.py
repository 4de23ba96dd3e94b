"""A searchable SQLite cache over the run directories.

    entry.py     extracts the indexed fields from a run directory
    update.py    detects new, changed and removed runs
    query.py     filters, text search and failure statistics
    database.py  schema, locking and recovery

The index can be deleted at any time. It is rebuilt if it is missing, damaged or written by another version.

    with Index(Path("results/runs")) as index:
        index.update()
        index.runs(Filters(verdict="invalid", text="read 41"))
        index.failures(Filters(system="etcd"))
"""

from raftstorm.results.index.entry import Entry
from raftstorm.results.index.index import Index
from raftstorm.results.index.query import FailureStats, Filters

__all__ = ["Entry", "FailureStats", "Filters", "Index"]
