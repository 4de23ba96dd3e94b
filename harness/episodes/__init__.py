"""The episodes that a run on real nodes can play. A default run and a search choose from the same table.

table.py     the rows, each of which builds an episode; default_rows.py has further ones for a default run
context.py   what they are built from: shorthands for faults, and what is known about the run
space.py     the faults that a run may use
timing.py    what episodes wait for, and for how long at most
labels.py    names for sets of episodes, by which a search avoids a known failure
drawing.py   the order in which a default run plays them
"""
