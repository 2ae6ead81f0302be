"""A node's durable storage: the write-ahead log and snapshots, on files that are either real or in memory."""
