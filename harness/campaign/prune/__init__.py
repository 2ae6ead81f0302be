"""Delete the files and runs that a store need not keep."""
