"""Classify violations, for example as lost writes or stale reads, and find one of each kind."""
