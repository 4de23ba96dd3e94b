"""The server process that hosts a node. It performs effects with sockets, files and clocks, and knows nothing of Raft.

Reading order: `config`, `process` (the event loop), `files` (durability), `frames` and `links` (outbound peer
connections), `listeners` (inbound peer and client connections), `trace`, `log`, `server` (startup and shutdown).
"""
