"""The HTML report of one run: a single self-contained file that needs no network."""
