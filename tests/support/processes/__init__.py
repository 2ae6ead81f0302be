"""Start splitbrain and other programs from a test, and wait for them."""
