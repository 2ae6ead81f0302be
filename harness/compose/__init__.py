"""Test a team's own Compose project. Each part imports only the parts above it.

model      reads the project, and rewrites a copy of it for a run
system     turns the project into an adapter
running    starts the copy, and is the environment of the run
guess      suggests the section `x-splitbrain`, for `splitbrain init` and `splitbrain try`
"""
