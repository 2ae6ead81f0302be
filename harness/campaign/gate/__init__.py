"""The gate: decide whether a campaign passes, given its baseline and earlier campaigns."""
