"""`explore` on real nodes: many short runs, each planned from what the earlier ones reached.

space.py        what a search may vary: workloads, faults, server settings and load
strategy.py     chooses the options of a run
rewards.py      estimates what each variant of a fault brings and costs
timing.py       derives timeouts and the lengths of faults from measurements
schedule.py     writes a run's faults as a schedule that waits for the cluster
triggers.py     chooses the events and crash points to interrupt
log_events.py   turns the servers' log lines into events
trials.py       spreads the runs over processes or machines
worker.py       executes one run
reach.py        measures what it reached
summary.py      reports that

Everything that a search learns is in its journal, so a resumed search continues with the same knowledge.
"""
