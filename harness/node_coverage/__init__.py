"""Finds out which code of a repository's own node a search or a night has run, and aims its runs at what has changed.

base_commit.py    the commit with which the node is compared
changed_code.py   the statements that differ from it
tracing.py        runs a simulation under the library coverage, and reads what real nodes have recorded
aim.py            which runs are traced, and which seeds are likely to reach the change
node_coverage.py  adds up the traces, and reports them; start reading here
"""
