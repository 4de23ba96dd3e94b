"""Runs a Raft library in another process as the simulator's nodes (docs/internals/node-protocol.md).

Reading order: protocol, process, raft_mirror, storage, node, implementation.
"""
