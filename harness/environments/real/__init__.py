"""The code that all environments with real nodes share: an agent beside each node, and real time.

environment                  the base class, which connects to the agents and runs the nodes' processes
runtime, tasks, rpc          time, concurrency, and requests to an agent
filters, layers, clocks      faults of the network, of disks and of clocks
data, transfer               the nodes' files
commands, packages           commands on the nodes, and the packages that they need
network, connectivity        connections to the nodes, and measurements of the links between them
evidence, subscriptions      what the agents observe, on request or as it happens
"""
