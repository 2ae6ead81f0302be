"""The smoke test behind `splitbrain try`: can an adapter start its nodes, talk to them, and have faults reach them?

    cluster      the small cluster and the clients that the steps share
    clients      the steps that call client methods
    definite     the advice for a client that reports refused connections as indeterminate
    competition  a short run without faults, for a step in `clients`
    nodes        the steps that start, kill and pause nodes, and check where they write
    start_hook   the step for the adapter's `after_start`
    stress       the step that repeats a few steps on clusters with the stress settings
    project      the steps that complete the section of a Compose file
    adapter      the code that must run where the adapter's code does
    errors       how a step fails or is skipped
    runner       the order of the steps, and their results

The smoke test looks for mistakes in the adapter. Only a full run tests the system's guarantees under faults.
"""
