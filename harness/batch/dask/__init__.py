"""Runs the tasks of a batch on a Dask cluster. The journal stays on the machine that started the batch.

executor.py  the client side: finds workers and sends tasks to them
worker.py    the worker side: reports its build and capabilities, and executes tasks
payload.py   what is transferred: a task with its input files, and its result with the run directory
"""
