"""Runs a test matrix within a time budget and journals the results. results/nightly turns the journal into summaries.

config.py, matrix.py, plan.py      from the configuration file to a list of seeded runs
session.py                         the phases of one invocation; start reading here
change.py                          what a night does about a change to the repository's own node
scheduler.py, runners.py           which run starts next, and where
cell_run.py, search_run.py         execute one run or search in a worker process
run_entries.py, journal_entries.py turn its result into journal entries
search_record.py                   what a search cell carries from night to night
shrinking.py, bisection.py         investigate failures; git_checkout.py builds commits
confirm_performance_regression.py  confirm suspected performance regressions
store.py, retention.py, shards.py  the result directory, its cleanup, and merging several
"""
