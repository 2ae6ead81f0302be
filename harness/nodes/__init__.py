"""The notions that adapters, clients and environments share: where a node is, and how to wait for it and reach it."""
