"""Brute-force definitions of what the checkers decide, and the fuzzers that compare the two."""
