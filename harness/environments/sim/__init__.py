"""The simulators: deterministic environments on virtual time, for the built-in Raft and for Python programs."""
