"""The inner loops of the search. They work on integers only."""
