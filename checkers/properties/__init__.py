"""Checkers of the properties that `models.properties` promise. They read the history instead of searching it."""
