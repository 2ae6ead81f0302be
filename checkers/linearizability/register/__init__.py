"""Check registers without a search, if their values are unique or their replies carry versions."""
