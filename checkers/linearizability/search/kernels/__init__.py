"""The inner loops of the search. They work on integers only, and run interpreted or compiled."""
