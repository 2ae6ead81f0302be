"""The clients of a system: their protocol, and how Python objects and other programs are made to follow it."""
