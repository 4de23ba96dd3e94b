"""Infrastructure for commands that execute many runs: `run --runs`, `explore`, `bugs hunt`, `nightly`, `shrink`.

runner.py           the loop that keeps an executor busy, and the executor interface
local_executors.py  executors on this machine: inline, threads, worker processes
dask/               the executor for a Dask cluster
machine_load.py     how many real clusters a machine can run at once
journal.py          the append-only file from which a batch resumes
progress.py         the progress display, time budget and Ctrl-C handling
sequential_runs.py  the simplest batch: `run --runs N`
"""
