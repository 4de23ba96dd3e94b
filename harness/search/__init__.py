"""`raftstorm explore`: repeats runs with ever new faults and options, and lists the bugs that they show.

explorer.py is the main loop in the simulator, and real/ has the search on real nodes. bug_entries.py lists the bugs.
"""
