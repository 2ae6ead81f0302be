"""The space-time diagram of a simulated run: built once from a recording, and stored for the run's page."""
