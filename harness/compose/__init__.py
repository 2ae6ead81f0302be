"""Test a team's own Compose project. `system` turns the file into an adapter, and `environment` runs it.

Compose resolves the file into a model (`project`). Each run changes a copy of the model so that it shares nothing with
the team's own project or with other runs (`images`, `network`, `mounts`) and can have faults (`services`). Compose then
starts that copy (`startup`).
"""
