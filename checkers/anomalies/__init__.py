"""Classify violations, for example as lost writes or stale reads."""
