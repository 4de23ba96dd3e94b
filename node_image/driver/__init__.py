"""Combines Raft, storage and the replica into one sans-IO node, and decides what must be durable before each send.

Reading order: effects, config, group_commit, tracer, node. `wire` is independent. This file imports nothing, because
`storage` imports `effects` and `node` imports `storage`.
"""
