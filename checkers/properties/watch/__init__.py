"""The check of writes, range reads and change feeds of a store with revisions. `check` states the rules."""
