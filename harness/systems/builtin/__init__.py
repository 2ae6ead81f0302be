"""The adapters of the built-in systems."""
