"""Put the faults, node events, log lines and operations of a stored run in the order of time.

`build` assembles the entries that `violation`, `faults`, `nodes`, `operations` and `output` provide, and `excerpt` adds
the logs. Only `log_lines` decides when a line was printed, and only `crash_choice` which crashes preceded a violation.

The run's files are untrusted. All times are on the history's clock.
"""
