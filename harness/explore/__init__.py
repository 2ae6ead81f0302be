"""`--nemesis explore`: look for bugs in any system, without being told where they are.

    episodes    the steps of a round, drawn for each round
    sweep       the crash point at which the next episode aims
    requests    the request to a helper at which the next episode aims
    actions     the operator's action that the next episode interrupts
    conditions  what an episode can have besides its faults, such as slow links
    pairs       the action and the condition of the next episode that has no other fault
    failover    whether it is worth waiting for the cluster while a minority is absent
    contexts    the different calls that share a crash point
    memory      what earlier runs have tried and learned

`harness.definition.profiles` says what a seed concentrates on, and `run.rounds.exploration` supplies the episodes to a
run, round by round.
"""
