"""Executes one run, from a plan to a record. Start reading at execute.py."""
