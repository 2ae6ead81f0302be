"""Shrinking: from a failing run to a small simulated test that breaks the same rule.

    artefact -> search -> candidates (sketches, edits) -> simulators -> attempt -> the smallest failure -> summary

`search` decides what to try next. `sketches` makes up short tests from the recorded faults, and `edits` makes a failing
test smaller; both are pure. `attempt` runs and judges one candidate, and `simulators` many, within the budget.
"""
