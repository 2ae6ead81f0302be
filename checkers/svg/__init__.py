"""Draw counterexamples and dependency cycles as SVG."""
