"""Helpers for users' test suites: assertions, a recorder, simulated runs and strategies for hypothesis."""
