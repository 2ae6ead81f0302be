"""The trial of an adapter: whether a user's class starts its nodes, talks to them and lets them be broken.

    bench     what the steps share: a small cluster, and clients whose errors are told with their place
    calls     the steps that call clients
    nodes     the steps that start, kill and pause nodes
    trial     the order of the steps

A trial looks for mistakes in the adapter. Whether the system keeps its promises under faults is for a run to find out.
"""
