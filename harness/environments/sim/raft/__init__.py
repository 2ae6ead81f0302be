"""The simulator of the built-in Raft, whose nodes are objects in this process."""
