"""The modules that a bug report has a copy of, to restore what it has left out. They need only the standard library."""
