"""Read finished runs from their directories, and index them in SQLite."""
