"""What a run writes to its directory, apart from its results."""
