"""The optimized search, for any model. Start reading at `engine`."""
