"""Drives clients and faults against running nodes and records the history.

Time, randomness and the network are reached only through `World`, so this code also runs in the simulator.
"""
