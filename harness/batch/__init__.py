"""The pool, which executes the runs of every command that has more than one. Start reading at pool.py.

pool.py               the loop that keeps an executor busy, and the time limit of a task
cluster_pool.py       the pool for tasks that start clusters, which it follows and stops through mailbox.py
machine_load.py       how many clusters a machine can run at once
executors.py          executors on this machine; dask/ has the one for a Dask cluster
series.py             the runs of one experiment; scenario_clusters.py plans those of a list of scenarios
journal.py            the append-only file from which a batch resumes
progress.py           the progress display and the time budget
"""
