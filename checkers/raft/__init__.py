"""Check Raft's invariants over the traces that nodes write. The entry point is `check.check_invariants`."""
