"""Convert the replies that clients record to the replies that the built-in models expect."""
