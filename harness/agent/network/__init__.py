"""The network of a node: packet filters and queues, and the probes that measure their effect."""
