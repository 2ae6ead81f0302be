"""The plan of a campaign: its schema, and its expansion into jobs."""
