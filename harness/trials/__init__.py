"""A *trial* is a run of which only the outcome is needed. Searching and shrinking both consist of trials.

trial.py defines the outcome and runs a trial in the simulator, and real_trial.py runs one on real nodes. The other
modules describe what a trial on real nodes may do, and measure what it has reached.
"""
