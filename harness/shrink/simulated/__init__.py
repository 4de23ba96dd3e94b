"""Shrinks a failing simulated run. Start reading at search.py."""
