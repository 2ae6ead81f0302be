"""Pools that execute the runs of a campaign."""
