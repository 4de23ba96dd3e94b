"""The simulator's adapter for the bundled node, and the only package that imports node_image.

`implementation` is the entry point. `state_machine` lends the node's key-value store to external Raft libraries.
"""
