"""Turn the replies that clients record into those that the built-in models expect."""
