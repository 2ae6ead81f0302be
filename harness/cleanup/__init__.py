"""Record what a run breaks, so that it can be healed even after the harness was killed."""
