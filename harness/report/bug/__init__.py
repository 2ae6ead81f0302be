"""A bug report for the maintainers of the system under test: a directory that needs nothing of splitbrain."""
