"""`explore` on real nodes: many short runs, each a series of episodes that follow one another without a pause.

run_search.py   runs one session of a search; search_runner.py follows its runs
survey.py       the plain faults with which a search begins; survey_results.py reads what they have shown
compositions.py composes most episodes from a state, an event and an action; start here
states.py       the table of those states
connections.py  the episodes for roles that call each other, and for their connections
items.py        the list of crash points and log events at which to inject a fault
planner.py      the rule that chooses the next episode
reduction.py    finds a short schedule for each failure, with the shrinker; short_schedule.py describes the result
strategy.py     alternates between runs and reductions
run_plan.py     plans each run
run_options.py  chooses a run's load, server settings and workloads
timing.py       derives timeouts from measurements
summary.py      adds up and reports what the runs reached

The table of the other episodes is in harness/episodes/.
Everything that a search learns is in its journal, so a resumed search continues with the same knowledge.
"""
