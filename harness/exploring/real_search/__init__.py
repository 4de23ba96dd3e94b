"""`explore` on real nodes: many short runs, each planned from what the earlier ones reached.

space.py        what a search may vary: workloads, kinds of fault, server settings and load
strategy.py     chooses the options of a run
timing.py       derives timeouts and the lengths of faults from measurements
schedule.py     writes a run's faults and triggers as a schedule
log_events.py   learns events from the servers' logs, and chooses which to interrupt
trials.py       executes a run
reach.py        measures what it reached

Everything that a search learns is in its journal, so a resumed search continues with the same knowledge.
"""
