"""The state of a live cluster, which is an adapter's system running in an environment. `base.Cluster` holds the state.

Its *ledger* (`ledger`) is the record of what faults did to the nodes: when each node was down, and which failures are
excused. The checks consult the ledger, so they need not know the faults.
"""
