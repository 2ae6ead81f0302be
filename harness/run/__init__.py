"""Run a single test: start a cluster, inject faults while clients work, check what was recorded, and save the results.

Start reading at `phases`, which takes a cluster from set-up to teardown.

    launch       creates the adapter and the environment
    runner       runs the phases, has their records checked, and saves the results
    series       chooses the source of the rounds, and decides whether the run needs another cluster
    session      holds the state that the phases share
    lifecycle    starts the nodes; in the end, fetches the logs and removes the nodes
    actors       creates the workers, the nemesis and their driver
    operations   executes the clients' operations, and chooses their keys
    rounds       supplies the *main phase* of each round, in which clients work while faults are injected
    final_phase  has the steps that follow a main phase; it heals the cluster (`healing`), and calls `recovery`
    recovery     decides whether the cluster has recovered
    copies       reads every node's copy of the data
    aftermath    decides whether a run that has failed continues
    load         measures the machine's load, to warn of a timeout on a busy machine
    untested     gathers what the finished run has not tested
    secrets      hides secrets in everything that leaves the run
    files        writes the history, the crashes and the other files of the run's directory

To wait for a step of set-up or teardown, use an `agent.deadline.Deadline`, which allows for a busy machine. Never use
it for a timeout of the system under test.
"""
