"""Finds and analyses failures with thousands of simulated runs.

trial.py                      one run, simulated and checked in memory
explorer.py, search_store.py  `explore`: try seeds until one fails
bug_detection_benchmark.py    `bugs hunt`: measure how quickly each deliberate bug is found
shrink.py                     `shrink`: minimize a failing run (uses scenario.py and ddmin.py)
pinpoint.py                   `pinpoint`: find when a failure became inevitable (uses the remaining modules)
"""
