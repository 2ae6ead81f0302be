"""Run a single test, check and save its results, and replay it from its artefact."""
