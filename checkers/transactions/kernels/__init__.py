"""The kernels of the transaction checker. They work on integers only."""
