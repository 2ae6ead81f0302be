"""Histories stored as columns of integers, so that millions of operations fit into memory."""
