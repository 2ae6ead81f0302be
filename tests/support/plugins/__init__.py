"""The pytest plugins of this test suite, and what decides whether and where a test runs."""
