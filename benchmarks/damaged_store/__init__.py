"""A small replicated store with optional defects, which records the damage that they do. See sensitivity.py.

Nodes run `server`, which uses `datatypes`, `replica`, `defects` and `wire`. After a run, `truth` reads the nodes'
records, and asks `promises` whether the damage matters to the workload. None of this imports splitbrain.
"""
