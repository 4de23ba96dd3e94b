"""Shrinks a failing run on real nodes, where a trial takes many seconds and may fail only some of the time.

search.py          finds a failing candidate, reduces it within a time budget, and measures how often it fails
recording.py       the faults of the stored run by role, ranked by how likely each is to have caused the failure
candidate.py       a selection of those faults on a compressed timeline
episode_search.py  for a dense schedule, a selection of its episodes, repeated
trials.py          which trials count, and the file that repeats one
"""
