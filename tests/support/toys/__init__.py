"""Small systems with their adapters and clients. Each is made for the tests of one feature."""
