"""Executes a run on real nodes, in the simulator or as a live session. Start reading at dispatch.py."""
