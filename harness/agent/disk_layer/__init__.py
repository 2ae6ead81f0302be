"""The disk layer: a FUSE daemon that covers a node's data directory, tracks what was synced, and can lose the rest.

The model, which knows nothing of FUSE, is `disk` with `inodes`, `file`, `journal` and `backing_store`. `power_loss`
acts on the model. `handlers` answers the kernel, and `daemon` answers the agent.
"""
