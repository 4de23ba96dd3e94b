"""What many runs have shown: the result of each, the bugs in them, and whether a bug is gone.

Searches, nights, replays and `serve` all keep a `FinishedRun` for each run, get their bugs from `list_bugs`, and ask
`judge_fix` whether one is gone.
"""
