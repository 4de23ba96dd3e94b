"""The code that runs on nodes. It needs only Python there: these modules import the standard library and each other.

The agent (agent.py) calls their functions for the harness. A few are also programs of their own, which archive.py packs
on the harness's machine.
"""
