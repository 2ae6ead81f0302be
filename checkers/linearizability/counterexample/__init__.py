"""Reduce a history that is not linearizable to a small counterexample. Start reading at `search`."""
