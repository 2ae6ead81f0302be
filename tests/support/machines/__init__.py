"""The machines on which nodes run: their set-up, their stand-ins, and probes of what a run does to them."""
