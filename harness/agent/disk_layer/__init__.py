"""The disk layer: a FUSE daemon that covers a node's data directory, tracks what was synced, and can lose the rest.

The model, which knows nothing of FUSE, is `volatile_disk` with `inodes`, `volatile_file`, `metadata_journal` and
`backing_store`. `power_loss` and `corruption` act on it. `handlers` answers the kernel, and `daemon` the agent.
"""
