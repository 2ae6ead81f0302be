"""The test harness: runs a workload against a system while injecting faults, and checks the recorded history."""
