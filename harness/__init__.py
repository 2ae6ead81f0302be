"""The test harness, which runs a workload against a system while injecting faults, and checks the recorded history.

Start reading at `run.phases`. docs/architecture.md describes the folders and their layers.
"""
