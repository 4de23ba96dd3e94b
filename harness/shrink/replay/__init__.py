"""`raftstorm replay`: finds a recorded run, builds a plan that repeats it, and compares the outcomes."""
