"""The rounds of a test."""
