"""A bug report for the maintainers of the system under test: a directory that needs nothing of splitbrain.

Start reading at `workflow`. The modules in `support` are copied into the report, where they run its script.

The script, `reproduce.sh`, starts all nodes on the data that was saved at a crash, and looks for the run's own failure
(`symptom`). It has these limits:

- It injects no faults, and restores only `node.data`. It does not repeat the adapter's `form`, its custom checks or
  Raft's invariants.
- A node that did not crash starts on its data from the end of the run. Only the environment `local` keeps that data.
  Elsewhere the node starts empty, and the script can confirm only an exit or a fatal log line.
- It calls `after_start` through a copy of the adapter. An adapter that extends a built-in adapter is not copied. If
  such an adapter has `after_start`, the script can likewise confirm only an exit or a fatal log line.
- Of a Compose project, only the nodes' own volumes are saved. So a wrong answer proves nothing if the nodes use a
  helper that has a volume. The project must be exported on a machine that has its images.
- It starts only the images that the run has recorded, unless the reader chooses others (`images`).
"""
