"""The writers of the files in a run's directory, apart from its results."""
