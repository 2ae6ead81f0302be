"""Shrink a failing run (`original_as_simulated_test`) to a small test that violates the same rule.

`workflow.shrink` is the entry point. It calls `real_nodes`, which shrinks on fresh clusters, or `simulator`, which uses
the other modules here. Both end in a `shrunk_run`, and neither prints anything.

    original_as_simulated_test -> search -> random_candidates, smaller_variants -> worker_pool -> attempt -> summary

`search` decides what to try next. `random_candidates` generates short tests from the recorded faults, and
`smaller_variants` makes a failing test smaller; both are pure. `attempt` runs and checks one candidate, and
`worker_pool` runs attempts in parallel within the CPU budget. For users' programs, `program_search` changes the order
of the search, and `program_cpu_limit` counts the CPU time of their processes.
"""
