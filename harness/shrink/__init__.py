"""Works with a failure that has been found.

simulated/  reduces a simulated run to the smallest one that fails in the same way
real/       does so on real nodes, where a run may fail only some of the time
replay/     repeats a run, and confirms a fix
pinpoint/   finds the moment at which a simulated failure became likely
"""
