"""What adapters, clients and environments all know of nodes: where they are, and how to wait for and reach them."""
