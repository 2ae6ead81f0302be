"""The smoke test behind `splitbrain try`: can an adapter start its nodes, talk to them, and have faults reach them?

    shared_cluster       the small cluster and the clients that the steps share
    step_exceptions      how a step fails or is skipped
    client_steps         the steps that call client methods
    node_steps           the steps that start, kill and pause nodes
    data_isolation_step  the step that checks where nodes write
    runner               the order of the steps, and their results

The smoke test looks for mistakes in the adapter. Only a full run tests the system's guarantees under faults.
"""
