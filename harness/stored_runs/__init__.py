"""Read finished runs from their directories, and index them in SQLite.

A run has its own directory, such as `store/NAME/TIME`. In a store, the link `latest` leads to the run that ended last,
and `current` to the run that started last. A run has only the files that apply to it.

- `test.json`: The definition of the test, with all its options.
- `history.jsonl`: The history.
- `results.json`: The verdict, and everything that it rests on.
- `report.txt`: The report as text.
- `report.html`: The report as a page.
- `artefact.json`: What is needed to reproduce a failure.
- `recurrence.json`: How often the failure recurs, once `replay --prove-fix` or `shrink` has measured that.
- `interrupted`: An empty file that marks a run which a signal interrupted. SIGKILL leaves no such file.
- `status.jsonl`: On real nodes, samples of each node's status.
- `node-files.json`: The list of the files that real nodes left in their directories.
- `secret-places.json`: In a run without results, the places in its logs that have secrets.
- `helper-logs/`: The log of each helper.
- `helpers/`: In the environment `local`, the directory of each of the adapter's helpers.
- `NODE/node.log`: The node's output. If it exceeds 8 MiB, the file has the first MiB and at least the last 4 MiB.
- `NODE/fatal-lines.log`: The lines of the node's logs that match one of the adapter's `fatal_log_patterns`, if any do.
  The file also has the lines that are no longer in their log.
- `NODE/trace.jsonl`: The node's Raft trace, if the system writes traces.
- `NODE/client.log`: What the client processes of the node printed.
- `NODE/log-times.json`: On real nodes, when each log grew, and when processes started and exited.
- `NODE/crash-N.json`, `NODE/crash-N.tar.gz`: The node's last file operations and its data, at a crash before a failure.
- `NODE/output.jsonl`: For a simulated program, the last 100,000 lines that it printed. Each line has its `text`, which
  is cut at 1,000 bytes, and its `time` in nanoseconds on the history's clock.
- `shrink.json`: In a shrunk run, the result of shrinking.
- `scenario.toml`: In a run that was shrunk on real nodes, the scenario that reproduces the failure.
- `diagram.json`: In a run that was shrunk in the simulator, the text of its space-time diagram, up to 4 MiB.
"""
