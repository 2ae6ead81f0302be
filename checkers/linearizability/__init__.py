"""Linearizability checking. Start reading at `wing_gong`: every other engine is tested against it."""
