"""The processes of a node: start, find, signal and stop them."""
