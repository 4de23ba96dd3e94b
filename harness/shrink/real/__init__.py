"""Shrinks a failing run on real nodes, where an attempt takes many seconds and may fail only some of the time.

A *candidate* is a smaller version of the run's schedule, and an *attempt* is one run of a candidate.

search.py          finds a failing candidate, reduces it within a time budget, and measures how often it fails
recording.py       reads the stored run, and ranks its faults by how likely each is to have caused the failure
recorded_faults.py reads those faults, and converts their targets to roles
candidate.py       a script with its options, and how to derive one from another; candidate_runner.py runs its attempts
guesses.py         the candidates to try first
lengths.py         shorter candidates, and longer ones that may fail more often
episodes.py        prepares episodes for being repeated, and derives simpler ones; naming.py names them
attempt.py         decides which attempts show the failure, and writes the file that repeats one
"""
