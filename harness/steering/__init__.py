"""Interactive commands, such as `kill leader`, that control a run in progress.

They add to the run's planned faults or replace them, so source_selection.py chooses the source of every run's faults.
"""
