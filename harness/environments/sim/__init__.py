"""The simulator: a deterministic environment in one process, on virtual time.

It also re-exports the Raft mutants, because only the simulator may import `raft_impl`.
"""

from splitbrain.raft_impl.mutants import MUTANTS

__all__ = ["MUTANTS"]
