"""Campaigns: execute many runs from a plan, and decide whether they pass the gate. Start reading at `runner`.

    plan                    the plan, and its expansion into cells, seeds and runs
    create, directory       create a campaign, and keep its state on disk; `find` looks a campaign up by its name
    rotation, timetable     choose the first runs of a campaign that explores, and fit them into its budget
    pools                   execute the runs, on this machine or with dask
    resume, stopped         choose the campaign to continue, and check the runs that were stopped without results
    hook, shrink            call the command of `--on-failure`, and shrink new failures
    completeness, summary   check that no run is missing, and sum up the runs
    coverage, missed        say what the runs have exercised, and what they have not; `warnings` groups their warnings
    gate                    decides whether a campaign passes, given its baseline
    merge, archive, prune   combine shards, pack the failed runs for CI, and delete old files

In this package, a *job* is a cell with a seed, which is a run that the plan asks for. A *row* is the stored outcome of
a run.
"""
