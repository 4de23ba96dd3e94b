"""`explore` on real nodes: many short runs, each a series of episodes that follow one another without a pause.

compositions.py the tables of states and strikes, from which most episodes are composed; start here
episodes.py     the table of the other episodes
connections.py  the episodes for the services of an application, and the calls between them
items.py        the list of crash points and log events to strike at
planner.py      the rule that chooses the next episode
schedule.py     compiles episodes to a schedule that waits for the cluster
avoidance.py    what to leave out, because it leads to a known failure
reduction.py    finds a short schedule for each failure, with the shrinker
space.py        what a search may vary: workloads, faults and server settings
strategy.py     chooses the other options of a run
timing.py       derives timeouts from measurements
log_events.py   turns the servers' log lines into events
trials.py       spreads the runs over processes or machines
worker.py       executes one run
reach.py        measures what a run reached
summary.py      adds up and reports what the runs reached

Everything that a search learns is in its journal, so a resumed search continues with the same knowledge.
"""
