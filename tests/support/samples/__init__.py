"""Made-up histories, clusters, observations and secrets, for tests that start no node."""
