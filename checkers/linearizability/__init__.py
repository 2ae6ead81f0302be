"""The linearizability checker. An *engine* is one of its algorithms, and `dispatch` chooses the engine for a history.

Start reading at `wing_gong`, the simplest engine: every other engine is tested against it.
"""
