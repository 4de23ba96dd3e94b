"""Finds and analyses failures by repeating runs, on real nodes or in the simulator.

trial.py                      one run, simulated and checked in memory
explorer.py, search_store.py  `explore`: try seeds until one fails
real_search/                  its runs on real nodes
bugs.py, bug_entries.py       its list of bugs; search_page.py and expected_counts.py report the rest
bug_detection_benchmark.py    `bugs hunt`: measure how quickly each deliberate bug is found
shrink.py                     `shrink`: minimize a failing run (uses scenario.py)
candidate*.py, checkpoint.py  its trials, which resume from a checkpoint and end early
real_shrink/                  `shrink` for a run on real nodes
pinpoint.py                   `pinpoint`: find when a failure became inevitable (uses the remaining modules)
"""
