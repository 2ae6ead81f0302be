"""The state of a live cluster, which is an adapter's system running in an environment. `base.Cluster` holds it."""
