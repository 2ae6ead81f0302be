"""The checks of a finished run. `judge` combines them into its verdict.

The field `checks` of the results maps the name of each check to its result. These are the names:

- `linearizable`
  - what it checks: The history is correct according to the workload's model. Reports call this check by its isolation
    level, or `eventual`, or `history` if the system makes another weaker promise.
  - present: always
- `invariants`
  - what it checks: The nodes' traces satisfy Raft's invariants.
  - present: if the system writes Raft traces
- `recovery`
  - what it checks: The cluster recovered after the last fault was healed.
  - present: always
- `exits`
  - what it checks: No node crashed, and no log has a panic, a failed assertion or the report of a sanitizer.
  - present: unless the run was aborted before any exit was seen
- `log-patterns`
  - what it checks: No line of a node's log matches the adapter's `fatal_log_patterns`.
  - present: if the adapter has such patterns
- any other name
  - what it checks: One of the adapter's custom checks passes.
  - present: if the adapter lists the check
- `nemesis`
  - what it checks: Every fault and profile that the run was asked to test took effect, or was skipped for a known
    reason.
  - present: always
- `stats`
  - what it checks: The run exercised the system. Every kind of operation was answered, the clients ran concurrently and
    needed the nodes, a lock showed mutual exclusion, and `--fail-fast` did not end the run early.
  - present: always
"""
