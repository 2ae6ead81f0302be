"""Map the fields and conventions of any file to events."""
