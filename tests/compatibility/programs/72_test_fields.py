"""The fields of a run's test keep the names under which they are stored."""
from splitbrain import simulate

test = simulate(nemesis="explore:elections", seed=1, nodes=3, rate=10, time_limit=2).test
assert test.swarm.profile == test.variation.profile == "elections"
assert test.revision == test.behaviour_revision >= 2
