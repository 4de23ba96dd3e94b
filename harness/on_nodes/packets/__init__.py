"""Injects packet faults on the receiving node through NFQUEUE.

The kernel hands packets from impaired peers to a daemon, which delays, drops, corrupts or duplicates them. The daemon
exits when no fault is left. If it dies, held packets are dropped and new ones pass (`--queue-bypass`).
"""
