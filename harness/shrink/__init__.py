"""Shrink a failing run to a small simulated test that violates the same rule.

    original_as_simulated_test -> search -> random_candidates, smaller_variants -> worker_pool -> attempt -> summary

`search` decides what to try next. `random_candidates` generates short tests from the recorded faults, and
`smaller_variants` makes a failing test smaller; both are pure. `attempt` runs and checks one candidate, and
`worker_pool` runs attempts in parallel within the CPU budget.
"""
