"""Checkers of promises that are weaker than linearizability, such as delivery by queues and eventual consistency.

`models.properties` has their models. The checkers read the history instead of searching for a linearization.
"""
