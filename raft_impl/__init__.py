"""A register service that is replicated with Raft: the system that splitbrain tests by default.

It imports neither `checkers` nor `harness`. Start reading at `core` for the algorithm, and at `node` for a whole
server.
"""
