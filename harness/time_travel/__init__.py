"""Simulated live runs, in which the user can pause, step and rewind virtual time.

Two processes cooperate over a socket pair. session.py owns the control socket, asyncio and threads. The simulator
process (__main__.py, debugger.py) has none of these, so that it can fork checkpoints.

Each command is logged with the number of simulator events before it. Any moment can therefore be reached by replaying
commands from an earlier checkpoint, or from the seed.
"""
