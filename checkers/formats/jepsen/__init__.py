"""The files that Jepsen writes, and the conventions of its workloads."""
