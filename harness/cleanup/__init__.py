"""Cleanup after a run that was killed.

A run records its resources and its active faults in the `undo_log`, and `heal` removes whatever that log still lists.
"""
