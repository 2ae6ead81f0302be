"""Read a Compose project, and rewrite a copy of it for a run. Nothing here talks to the Docker Engine.

The Compose `program` resolves the files into the model of a `project`, which must pass the `guard`. The copy differs
from the original in the following ways:

    expansion                    every container is a service of its own
    network, mounts, placement   nothing is shared with the team's own project or with other runs
    services, views              faults can reach the nodes, and their data wherever it is mounted

The other modules answer questions about a model: in which order the services start (`startup`), which helpers seem to
be `jobs`, what is in the mounted `files`, and which `values` may be secret.
"""
