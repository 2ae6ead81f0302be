"""Infer what a history file does not state: the model, the initial values and the order of events."""
