"""The built-in faults. Each implements the contract in `harness.nemesis.fault`."""
