"""Test a team's own Compose project. `system` turns the file into an adapter, and `environment` runs it.

Compose resolves the files into a model (`project`), which must pass the `guard`. Each run changes a copy of the model
so that every container is a service (`expansion`), nothing is shared with the team's own project or with other runs
(`images`, `network`, `mounts`), and faults are possible (`services`, `data`). Compose then starts that copy
(`startup`), and the `clients` reach it. `helpers` knows which of the other services matter to the verdict.

`init` guesses the file's `section` (`roles`, `jobs`, `exposed`). `try` completes its `draft` with a `survey` of the
running project (`listeners`, `lasting`, `written`).
"""
