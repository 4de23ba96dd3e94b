"""Records what a run tested, and decides whether the code that a stored result names may be used."""
