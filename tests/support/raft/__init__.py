"""Cores, servers, traces and damaged files of the built-in Raft."""
