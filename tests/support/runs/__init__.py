"""Run a toy system or a campaign, and assert on the result."""
