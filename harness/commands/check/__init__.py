"""`splitbrain check`, and the parts of it that `splitbrain report` shares."""
