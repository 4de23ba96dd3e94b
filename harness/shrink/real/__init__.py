"""Shrinks a failing run on real nodes, where a trial takes many seconds and may fail only some of the time.

A *candidate* is a smaller version of the run's schedule, and a *trial* is one run of a candidate.

search.py          finds a failing candidate, reduces it within a time budget, and measures how often it fails
recording.py       reads the stored run, and ranks its faults by how likely each is to have caused the failure
recorded_faults.py reads those faults, and converts their targets to roles
candidate.py       turns a candidate into a schedule; candidate_runner.py runs its trials
timeline_search.py candidates that select some of those faults, on a compressed timeline
episodes.py        divides a schedule with conditions into episodes
episode_search.py  candidates that select and repeat some of those episodes
trials.py          decides which trials show the failure, and writes the file that repeats one
"""
