"""Compare failing runs: whether they show the same bug, and how often that bug may occur."""
