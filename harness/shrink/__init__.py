"""Shrink a failing run (`recorded_failure`) to a small test that violates the same rule.

The built-in Raft is shrunk in the simulator, by the modules here. Other systems are shrunk by `real_nodes`.

    original_as_simulated_test -> search -> random_candidates, smaller_variants -> worker_pool -> attempt -> summary

`search` decides what to try next. `random_candidates` generates short tests from the recorded faults, and
`smaller_variants` makes a failing test smaller; both are pure. `attempt` runs and checks one candidate, and
`worker_pool` runs attempts in parallel within the CPU budget.
"""
