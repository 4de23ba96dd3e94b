"""Injects packet faults on the receiving node through NFQUEUE.

The kernel hands packets from impaired peers to an agent, which delays, drops, corrupts or duplicates them. The agent
exits when no fault is left. If it dies, held packets are dropped and new ones pass (`--queue-bypass`).
"""
