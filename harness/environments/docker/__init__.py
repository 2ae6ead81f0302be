"""The environments whose nodes run in containers."""
