"""Places the lines of servers' logs on the run's clock, for the causes and the report.

timestamps.py reads what a node's clock showed, clocks.py knows how wrong that clock was, and lines.py combines the two
with the order of the lines. excerpts.py selects the parts of a large log that are worth reading.
"""
