"""Shrink a failing run (`original`) to a small test that violates the same rule.

`workflow.shrink` is the entry point. It calls `real_nodes`, which shrinks on fresh clusters, or `simulator`, which uses
the other modules here. Both end in a `shrunk_run` and a `comparison` with the original, and print nothing.

    original -> search -> candidates, variants -> pool -> attempt -> summary

`search` decides what to try next. `candidates` generates short tests from the recorded faults, and `variants` makes a
failing test smaller; both modules are pure. `attempt` runs and checks one candidate, and `pool` runs attempts in
parallel within the CPU budget. `cpu_limit` counts the CPU time of users' programs.
"""
