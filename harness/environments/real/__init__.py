"""What the environments with real nodes share: an agent beside each node, and real time."""
