"""Places the lines of servers' logs on the run's clock, for the causes and the report.

lines.py reads what a node's clock showed, and combines it with the order of the lines and with how wrong that clock was
(clocks.py). excerpts.py selects the parts of a large log that are worth reading.
"""
