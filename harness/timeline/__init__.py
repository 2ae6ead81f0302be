"""Put the faults, node events, log lines and operations of a stored run in the order of time."""
