"""Repeat a recorded run, and compare the replay with the original."""
