"""Shrink a failure of real nodes to a short scenario that breaks the same rule.

    workflow: recording -> causes -> search -> clusters

`causes` ranks the recorded faults by how close they were to the violations. `search` decides which `candidate` to try
next; both are pure. `clusters` runs each attempt as an ordinary test on a new cluster, so that no attempt sees the
damage of an earlier attempt, and every kind of check can be shrunk.
"""
